package invalid.coord.programs;

import invalid.coord.Client;
import invalid.coord.Lock;
import java.io.IOException;

/**
 * A program for tests/java whose job waits for a command, and whose own shutdown hook closes the
 * client. After a byte of input, "main" or another "job" exits with status 3.
 */
public final class ExitsBesideACommand {
  private ExitsBesideACommand() {}

  public static void main(String[] args) throws Exception {
    Client client = Client.builder().fromEnvironment().shutdownHook(false).build();
    Runtime.getRuntime().addShutdownHook(new Thread(client::close));
    new Thread(() -> export(client)).start();
    System.in.read();
    if (args[0].equals("job")) {
      client.withLock(Lock.named("other").create(), grant -> System.exit(3));
    }
    System.exit(3);
  }

  private static void export(Client client) {
    try {
      client.withLock(
          Lock.named("payments"),
          grant -> {
            Process command = new ProcessBuilder("sleep", "42").start();
            System.out.println("working in process " + command.pid());
            command.onExit().join();
          });
    } catch (IOException | InterruptedException e) {
      throw new AssertionError(e);
    }
  }
}
