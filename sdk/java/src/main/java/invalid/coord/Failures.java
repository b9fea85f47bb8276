package invalid.coord;

import static invalid.coord.Time.MS;
import static invalid.coord.Time.SECOND;

import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;

/** The failures of one caller since a node last answered it. */
final class Failures {
  int count;
  CoordException last;

  private final Client client;
  private final Set<String> denied = new HashSet<>();
  private Time.Limit quiet = new Time.Limit(0);

  Failures(Client client) {
    this.client = client;
  }

  static CoordException wrap(Throwable error) {
    return error instanceof CoordException own ? own : new CoordException(error.toString(), error);
  }

  /** Returns an error if all endpoints refuse the caller or none can work, and otherwise null. */
  CoordException add(String endpoint, CoordException error) {
    count++;
    last = error;
    List<String> endpoints = client.discovery.endpoints();
    CoordException refusal = null;
    LinkageError unusable = linkageError(error);
    if (unusable != null) {
      refusal = new CoordException(Libraries.REMEDY + " (" + unusable + ")", unusable);
    } else if (error instanceof CoordException.Denied) {
      denied.add(endpoint);
      refusal = denied.containsAll(endpoints) ? error : null;
    } else if (error instanceof CoordException.Foreign) {
      refusal = client.cluster.gone();
    }
    if (count <= endpoints.size() || quiet.isOver()) {
      quiet = new Time.Limit(10 * SECOND);
      String text = (refusal == null ? error : refusal).getMessage();
      client.log.warn("cannot use a node: endpoint=" + endpoint + " error=" + text);
    }
    return refusal;
  }

  /** No further attempt helps after one. */
  private static LinkageError linkageError(Throwable error) {
    for (int depth = 0; error != null && depth < 16; depth++, error = error.getCause()) {
      if (error instanceof LinkageError found && !Threads.isShortage(found)) {
        return found;
      }
    }
    return null;
  }

  /** The time before the next connection. */
  long pause() {
    boolean allFailed = count >= Math.max(2, client.discovery.endpoints().size());
    return allFailed ? ThreadLocalRandom.current().nextLong(100 * MS, 500 * MS) : 0;
  }
}
