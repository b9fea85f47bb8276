package invalid.coord;

import static invalid.coord.Time.MS;
import static invalid.coord.Time.NEVER;
import static invalid.coord.Time.SECOND;

import coord.api.v1.GetPrimaryRequest;
import coord.api.v1.Group;
import coord.api.v1.Slot;
import coord.api.v1.WatchRequest;
import coord.api.v1.WatchResponse;
import java.util.Optional;
import java.util.function.Consumer;

/** One question about a group's primary, or one watch of it, at any node that answers. */
final class Primaries {
  private final Client client;
  private final String group;
  private final Wait wait;
  private Failures failures;
  private boolean answered;
  private Optional<Primary> last = Optional.empty();
  private Cluster.Identity cluster = Cluster.Identity.parse("");
  private long index; // Where to resume in that cluster.

  Primaries(Client client, String group, Wait wait) {
    this.client = client;
    this.group = Names.check("group", group);
    this.wait = wait;
    failures = new Failures(client);
  }

  Optional<Primary> get(Time.Limit limit) throws InterruptedException {
    client.discovery.identify(wait, limit);
    var request = GetPrimaryRequest.newBuilder().setGroup(group).build();
    for (String endpoint = client.discovery.first(); !limit.isOver(); ) {
      try (var call = new Call<>(client, Call.GET_PRIMARY, wait)) {
        call.start(endpoint, client.cluster.metadata(), request);
        var response = call.next(Math.min(patience(), limit.left()));
        client.discovery.accept(call, response.getHeader());
        return primaryOf(response.getSlot());
      } catch (CoordException e) {
        endpoint = afterFailure(endpoint, e, limit);
      }
    }
    throw CoordException.timeout(failures.last);
  }

  /** It ends only with an exception. */
  void watch(Consumer<Optional<Primary>> listener) throws InterruptedException {
    var limit = new Time.Limit(NEVER);
    client.discovery.identify(wait, limit);
    for (String endpoint = client.discovery.first(); ; ) {
      endpoint = afterFailure(endpoint, follow(endpoint, listener), limit);
    }
  }

  /** Returns why the stream has ended, and throws only what the listener does. */
  private CoordException follow(String endpoint, Consumer<Optional<Primary>> listener)
      throws InterruptedException {
    index = client.cluster.identity().matches(cluster) ? index : 0;
    var request = WatchRequest.newBuilder().setGroup(group).setAfterIndex(index).setProgress(true);
    try (var call = new Call<>(client, Call.WATCH, wait)) {
      long interval = SECOND;
      for (long silence = patience(); ; silence = 3 * interval) {
        WatchResponse response;
        try {
          wait.check();
          if (call.connection() == null) {
            call.start(endpoint, client.cluster.metadata(), request.build());
          }
          response = call.next(silence);
          client.discovery.accept(call, response.getHeader());
        } catch (CoordException e) {
          return e;
        }
        failures = new Failures(client);
        long announced = Time.of(response.getProgressInterval());
        interval = announced == 0 ? interval : announced;
        if (!response.getProgress()) {
          deliver(response, listener);
        }
      }
    }
  }

  private void deliver(WatchResponse response, Consumer<Optional<Primary>> listener) {
    cluster = client.cluster.identity();
    index = response.getIndex();
    if (response.getGroupsCount() == 0
        && (response.getComplete() || response.getDeletedGroupsList().contains(group))) {
      throw new CoordException.NotFound("no such group: " + group, null);
    }
    for (Group one : response.getGroupsList()) {
      var slot = one.getSlotsList().stream().filter(any -> any.getIndex() == 0).findFirst();
      Optional<Primary> primary = slot.flatMap(Primaries::primaryOf);
      if (!answered || !primary.equals(last)) {
        answered = true;
        last = primary;
        listener.accept(primary);
      }
    }
  }

  private long patience() {
    return (2 * SECOND) << Math.min(failures.count / client.discovery.endpoints().size(), 2);
  }

  /** Returns the next endpoint after a pause, or throws if no other could help. */
  private String afterFailure(String endpoint, CoordException error, Time.Limit limit)
      throws InterruptedException {
    wait.check();
    if (error instanceof CoordException.NotFound) {
      throw error;
    }
    Discovery discovery = client.discovery;
    if (!answered && discovery.first().equals(endpoint)) { // The next call may be just as short.
      discovery.preferred = discovery.after(endpoint, 0);
    }
    CoordException refusal = failures.add(endpoint, error);
    if (refusal != null && !answered) {
      throw refusal;
    }
    wait.sleep(Math.min(Math.max(failures.pause(), 20 * MS), limit.left()));
    return discovery.after(endpoint, failures.count);
  }

  private static Optional<Primary> primaryOf(Slot slot) {
    String state = slot.getState();
    boolean serving = state.equals("serving") || (state.isEmpty() && slot.getMovingTo().isEmpty());
    var primary = new Primary(slot.getOwner(), slot.getOwnerAddress(), slot.getTerm(), serving);
    return slot.getOwner().isEmpty() ? Optional.empty() : Optional.of(primary);
  }
}
