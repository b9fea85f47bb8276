package invalid.coord.programs;

import invalid.coord.Client;
import invalid.coord.Lock;
import invalid.coord.Member;
import invalid.coord.Work;
import java.io.IOException;
import java.util.concurrent.CompletableFuture;

/**
 * A program for tests/java whose work exits with status 3 after a byte of input. Its arguments say
 * how its own shutdown hook closes, and who exits. The hook finishes after a second byte.
 */
public final class Exits {
  private static volatile AutoCloseable closing;

  private Exits() {}

  public static void main(String[] args) throws Exception {
    Client client = Client.builder().fromEnvironment().shutdownHook(false).build();
    Runtime.getRuntime().addShutdownHook(new Thread(Exits::cleanUp));
    Member member = Member.of("payments", "java");
    Thread main = Thread.currentThread();
    Work<IOException> work =
        grant -> {
          System.out.println("working under term " + grant.term());
          System.in.read();
          if (args[1].equals("helper")) {
            CompletableFuture.runAsync(() -> System.exit(3)).join();
          }
          System.exit(3);
        };
    switch (args[0]) {
      case "membership" -> closing = client.join(member, work);
      case "interruption" -> {
        closing =
            () -> {
              main.interrupt();
              main.join();
            };
        client.run(member, work);
      }
      case "nested" -> {
        closing = client;
        client.run(member, grant -> client.withLock(Lock.named("inner").create(), work));
      }
      default -> {
        closing = args[0].equals("never") ? main::join : client;
        client.withLock(Lock.named("payments"), work);
      }
    }
  }

  private static void cleanUp() {
    try {
      closing.close();
      System.out.println("closed");
      System.in.read();
      System.out.println("cleaned up");
    } catch (Exception e) {
      throw new AssertionError(e);
    }
  }
}
