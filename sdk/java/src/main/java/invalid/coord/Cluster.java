package invalid.coord;

import static invalid.coord.Time.SECOND;

import com.google.protobuf.ByteString;
import coord.api.v1.NodeAddress;
import coord.api.v1.ResponseHeader;
import io.grpc.Metadata;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * What the process knows of the cluster that it stays with (rule 11). It outlasts its clients, or a
 * program that makes a client for each job would repeat its terms in a rebuilt cluster. No other
 * lock is taken while its own is held.
 */
final class Cluster {
  /** An empty or zero part is not known yet. */
  record Identity(String id, String uid, long epoch) {
    static Identity parse(String text) {
      String[] parts = text.split("/", 2);
      return new Identity(parts[0], parts.length == 2 ? parts[1] : "", 0);
    }

    static Identity of(ResponseHeader header) {
      long epoch = header.getNodeList().getAncestry().getRestoreEpoch();
      return new Identity(header.getClusterId(), header.getClusterUid(), epoch);
    }

    boolean matches(Identity other) {
      return id.equals(other.id) && (uid.equals(other.uid) || uid.isEmpty() || other.uid.isEmpty());
    }

    /** Whether the header is of a cluster that was restored from this one. */
    boolean isReplacedBy(ResponseHeader header) {
      List<String> ancestors = header.getNodeList().getAncestry().getAncestorsList();
      return ancestors.stream().anyMatch(name -> matches(parse(name)));
    }

    /** The cluster that has replaced this one, or else this one. */
    Identity successor(List<ResponseHeader> headers) {
      Identity next = this;
      for (ResponseHeader header : headers) {
        if (header.getLeader().isEmpty()) {
          continue;
        }
        if (matches(of(header))) {
          return this;
        }
        if (of(header).epoch > next.epoch && isReplacedBy(header)) {
          next = of(header);
        }
      }
      return next;
    }

    @Override
    public String toString() {
      return uid.isEmpty() ? id : id + "/" + uid;
    }
  }

  private record Key(String name, Set<String> endpoints) {}

  /** No entry is ever removed. */
  private static final Map<Key, Cluster> ALL = new ConcurrentHashMap<>();

  private final List<String> configured;
  private Identity identity;
  private boolean known; // Calls may begin: the user has named the UID, or a survey was answered.
  private ByteString receipt = ByteString.EMPTY;
  private Time.Limit leaseEnd = new Time.Limit(0); // The latest deadline of any session.
  private Time.Limit gone = new Time.Limit(0); // While it lasts, all endpoints lead elsewhere.
  private Directory nodes;

  static Cluster of(String name, List<String> endpoints) {
    return ALL.computeIfAbsent(
        new Key(name, Set.copyOf(endpoints)), key -> new Cluster(name, endpoints));
  }

  private Cluster(String name, List<String> endpoints) {
    configured = endpoints;
    identity = Identity.parse(name);
    known = !identity.uid.isEmpty();
    nodes = new Directory(endpoints);
  }

  synchronized Identity identity() {
    return identity;
  }

  synchronized boolean isKnown() {
    return known;
  }

  synchronized void setKnown() {
    known = true;
  }

  synchronized void stayFor(long lease) {
    leaseEnd = lease > leaseEnd.left() ? new Time.Limit(lease) : leaseEnd;
  }

  /** An error if only an operator can help, and otherwise null. */
  synchronized CoordException gone() {
    if (gone.isOver()) {
      return null;
    }
    return new CoordException.Foreign(
        "it is not "
            + identity
            + "; correct the endpoints. If that cluster is gone for good, as after a rebuild, "
            + "name its replacement with cluster or COORD_CLUSTER and restart this program");
  }

  /** The metadata for which another cluster refuses a call. */
  synchronized Metadata metadata() {
    Metadata metadata = new Metadata();
    put(metadata, "coord-cluster-id-bin", ByteString.copyFromUtf8(identity.id));
    put(metadata, "coord-cluster-uid-bin", ByteString.copyFromUtf8(identity.uid));
    put(metadata, "coord-receipt-bin", receipt);
    return metadata;
  }

  private static void put(Metadata metadata, String key, ByteString value) {
    if (!value.isEmpty()) {
      metadata.put(Metadata.Key.of(key, Metadata.BINARY_BYTE_MARSHALLER), value.toByteArray());
    }
  }

  /**
   * Throws for a response of another cluster, and learns from any other. It reports whether the
   * list of nodes has changed.
   */
  synchronized boolean accept(String endpoint, ResponseHeader header) {
    Identity seen = Identity.of(header);
    if (seen.id.isEmpty()) {
      return false;
    }
    // A rebuilt cluster has no UID at first.
    boolean rebuilt = !identity.uid.isEmpty() && seen.uid.isEmpty() && header.hasNodeList();
    if (rebuilt || (!identity.id.isEmpty() && !identity.matches(seen))) {
      throw new CoordException.Foreign(seen + " instead of " + identity);
    }
    String uid = identity.uid.isEmpty() ? seen.uid : identity.uid;
    identity = new Identity(seen.id, uid, Math.max(identity.epoch, seen.epoch));
    gone = new Time.Limit(0);
    ByteString next = header.getReceipt();
    if (next.size() >= 4
        && (ByteString.unsignedLexicographicalComparator().compare(next, receipt) > 0
            || !receipt.startsWith(next.substring(0, 4)))) {
      receipt = next;
    }
    Map<String, String> addresses = new HashMap<>();
    for (NodeAddress node : header.getNodeList().getNodesList()) {
      addresses.put(node.getName(), node.getApi());
    }
    return nodes.update(endpoint, header.getNode(), header.getNodeList().getEpoch(), addresses);
  }

  /** It is never empty. The endpoints of removed nodes are a last resort. */
  synchronized List<String> endpoints(boolean onlyConfigured, boolean withRemoved) {
    List<String> all = onlyConfigured ? configured : nodes.usable();
    List<String> present = all.stream().filter(one -> !nodes.isRemoved(one)).toList();
    return withRemoved || present.isEmpty() ? all : present;
  }

  synchronized List<String> untested() {
    return nodes.untested();
  }

  /**
   * Moves to a cluster that was restored from this one, once that no longer works, and reports
   * whether it did. The headers are by endpoint.
   */
  synchronized boolean followRestore(Map<String, ResponseHeader> answers) {
    List<ResponseHeader> headers =
        answers.keySet().stream() // A restore at other addresses may be a rehearsal.
            .filter(e -> configured.contains(e) || identity.matches(Identity.of(answers.get(e))))
            .map(answers::get)
            .toList();
    Identity next = identity.successor(headers);
    if (!next.equals(identity) && leaseEnd.isOver()) {
      identity = next;
      receipt = ByteString.EMPTY;
      nodes = new Directory(configured);
      return true;
    }
    boolean related =
        headers.stream()
            .anyMatch(h -> identity.matches(Identity.of(h)) || identity.isReplacedBy(h));
    if (headers.size() == configured.size() && !related) {
      gone = new Time.Limit(3 * SECOND);
    }
    return false;
  }
}
