package invalid.coord;

import coord.api.v1.Open;
import java.time.Duration;

/** One instance of a service. It is immutable, so each option returns a copy. */
public final class Member {
  final Open open;
  final long stopMargin;
  final boolean readyAtStart;

  private Member(Open.Builder open, long stopMargin, boolean readyAtStart) {
    this.open = open.build();
    this.stopMargin = stopMargin;
    this.readyAtStart = readyAtStart;
  }

  /** Each instance needs an ID of its own. */
  public static Member of(String group, String id) {
    Libraries.load();
    var open = Open.newBuilder().setReportsServing(true);
    open.setGroup(Names.check("group", group)).setMember(Names.check("member ID", id));
    return new Member(open, 0, true);
  }

  private Member with(Open.Builder changed) {
    return new Member(changed, stopMargin, readyAtStart);
  }

  /** Where callers and routers reach this instance, as host:port. */
  public Member address(String address) {
    return with(open.toBuilder().setAddress(address));
  }

  /** Describes the instance for the group's policy. */
  public Member zone(String zone) {
    return with(open.toBuilder().setZone(zone));
  }

  /** Describes the instance for the group's policy. */
  public Member region(String region) {
    return with(open.toBuilder().setRegion(region));
  }

  /** Adds a label for operators. */
  public Member label(String key, String value) {
    return with(open.toBuilder().putLabels(key, value));
  }

  /** Ranks the candidates. A higher one is preferred. */
  public Member priority(int priority) {
    return with(open.toBuilder().setPriority(priority));
  }

  /**
   * How long before the end of an unrenewed lease the work is told to stop. It is a quarter of the
   * lease by default, and at most half.
   */
  public Member stopMargin(Duration margin) {
    return new Member(open.toBuilder(), Client.positive("stopMargin", margin), readyAtStart);
  }

  /** Keeps callers away in each term until the work calls {@link Grant#ready}. */
  public Member reportsReady() {
    return new Member(open.toBuilder(), stopMargin, false);
  }
}
