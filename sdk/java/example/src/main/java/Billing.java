import invalid.coord.Client;
import invalid.coord.Grant;
import invalid.coord.Member;
import java.time.Duration;

/** A service of which only one instance works at a time. */
public class Billing {
  public static void main(String[] args) throws InterruptedException {
    var member = Member.of(System.getenv("COORD_GROUP"), System.getenv("COORD_MEMBER"));
    try (Client client = Client.builder().fromEnvironment().build()) {
      client.run(member, Billing::work); // Until SIGTERM.
    }
  }

  static void work(Grant grant) throws InterruptedException {
    while (grant.isValid()) {
      System.out.println("working under term " + grant.term());
      grant.awaitStop(Duration.ofSeconds(1));
    }
  }
}
