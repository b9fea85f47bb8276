package invalid.coord;

import coord.api.v1.SessionRequest;
import coord.api.v1.WithdrawRequest;
import java.util.ArrayList;
import java.util.List;

/** What the caller of {@link Machine#step} has to do, apart from following {@link Machine#runs}. */
final class Output {
  /** Its term was lost because no step was made for as long as {@link #stall}. */
  Run stalled;

  long stall;
  final List<SessionRequest> send = new ArrayList<>();

  /** One of those needs an answer. See {@link Machine#patience}. */
  boolean awaits;

  /** Make this call, and report with {@link Machine#drained}. */
  WithdrawRequest withdraw;

  final List<String> warnings = new ArrayList<>();

  /** No work runs or will start. */
  boolean left;

  /** Also, the nodes have no session of the member. */
  boolean done;

  /** Make the next step by then. */
  long wake = Time.NEVER;

  /** Whether the time has come. If not, it asks for a step then. */
  boolean due(long now, long at) {
    if (now < at) {
      wake = Math.min(wake, at);
    }
    return now >= at;
  }

  void ask(SessionRequest.Builder request) {
    send.add(request.build());
    awaits = true;
  }
}
