package invalid.coord.programs;

import com.sun.net.httpserver.HttpServer;
import invalid.coord.Client;
import invalid.coord.CoordException;
import invalid.coord.Grant;
import invalid.coord.Lock;
import invalid.coord.Member;
import java.io.IOException;
import java.io.OutputStream;
import java.io.PrintStream;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HexFormat;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.LockSupport;

/**
 * A program for tests/java. Its arguments are a group, "member", "lock" or "watch", and an event.
 */
public final class Events {
  private Events() {}

  public static void main(String[] args) throws Exception {
    String group = System.getenv().getOrDefault("HEX_NAME", "");
    group = group.isEmpty() ? args[0] : decode(group);
    String event = args[2];
    if (event.equals("unclosed")) {
      Client client = Client.builder().fromEnvironment().build();
      client.withLock(Lock.named(group).create(), grant -> {});
      return;
    }
    try (Client client = Client.builder().fromEnvironment().build()) {
      switch (args[1]) {
        case "watch" -> client.watchPrimary(group, System.out::println);
        case "lock" -> lock(client, Lock.named(group).create(), event);
        default -> {
          Member member = Member.of(group, "java");
          if (event.equals("serve")) {
            int port = Integer.parseInt(args[3]);
            member = member.address("127.0.0.1:" + port).reportsReady();
            client.run(member, grant -> serve(grant, port));
          } else {
            client.join(member, grant -> work(grant, event));
            hang();
          }
        }
      }
    }
  }

  /** The JVM decodes its arguments by the locale. */
  private static String decode(String hex) {
    return new String(HexFormat.of().parseHex(hex), StandardCharsets.UTF_8);
  }

  private static void lock(Client client, Lock lock, String event) throws Exception {
    String result = "done";
    try {
      client.withLock(event.equals("no-wait") ? lock.noWait() : lock, grant -> work(grant, event));
    } catch (CoordException e) {
      result = e.getClass().getSimpleName() + ", " + e.getMessage();
    }
    System.out.println("result: " + result + (Thread.interrupted() ? ", interrupted" : "."));
  }

  private static void work(Grant grant, String event) throws IOException, InterruptedException {
    if (event.equals("stuck")) {
      blockEverything();
    }
    System.out.println("working under term " + grant.term());
    switch (event) {
      case "input" -> System.in.read();
      case "failure" -> throw new StackOverflowError("read " + System.in.read());
      case "exit" -> System.exit(3);
      case "stuck" -> hang();
      case "freeze" -> watchForFreeze(grant);
      case "full-pools" -> {
        for (int i = 0; i < 64; i++) {
          ForkJoinPool.commonPool().execute(Events::hang);
        }
        boolean stopped = grant.awaitStop(Duration.ofSeconds(Long.getLong("seconds")));
        System.out.println("stopped: " + stopped);
      }
      default -> {
        while (grant.isValid()) { // It leaves the interruption unused.
          LockSupport.parkNanos(10_000_000);
        }
      }
    }
  }

  /** Prints the first answer of the grant after a gap of seconds. */
  private static void watchForFreeze(Grant grant) {
    long last = System.nanoTime();
    for (long now = last; now - last < 4_000_000_000L; now = System.nanoTime()) {
      last = now;
      LockSupport.parkNanos(1_000_000);
    }
    System.out.println("valid after the freeze: " + grant.isValid());
  }

  /** Neither the log nor a shutdown hook will ever return, and a grandchild runs. */
  private static void blockEverything() throws IOException {
    Runtime.getRuntime().addShutdownHook(new Thread(Events::hang));
    System.setErr(
        new PrintStream(
            new OutputStream() {
              @Override
              public void write(int unused) {
                hang();
              }
            }));
    new ProcessBuilder("sh", "-c", "sleep 300; echo went on").inheritIO().start();
  }

  private static void serve(Grant grant, int port) throws IOException, InterruptedException {
    HttpServer server =
        HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), port), 0);
    server.createContext(
        "/",
        exchange -> {
          exchange.sendResponseHeaders(grant.isValid() ? 200 : 503, 4);
          exchange.getResponseBody().write("java".getBytes(StandardCharsets.UTF_8));
          exchange.close();
        });
    server.start();
    grant.ready();
    grant.awaitStop();
    server.stop(0);
  }

  private static void hang() {
    new Semaphore(0).acquireUninterruptibly();
  }
}
