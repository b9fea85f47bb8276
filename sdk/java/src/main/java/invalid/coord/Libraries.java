package invalid.coord;

import com.google.protobuf.MessageLite;
import com.google.rpc.ErrorInfo;
import coord.api.v1.HeartbeatRequest;
import coord.api.v1.Open;
import coord.api.v1.SessionRequest;
import coord.api.v1.SessionResponse;
import io.grpc.LoadBalancerProvider;
import io.grpc.LoadBalancerRegistry;
import io.grpc.NameResolverProvider;
import io.grpc.NameResolverRegistry;
import io.grpc.protobuf.StatusProto;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.lang.reflect.Method;
import java.nio.channels.ClosedByInterruptException;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.locks.LockSupport;

/** Checks and loads the code that a client needs, once for the process. */
final class Libraries {
  static final String REMEDY =
      "coord cannot use this program's gRPC or protobuf: it needs protobuf-java 3.25 or at least "
          + "4.27.4, one version for all of gRPC, and a jar that is not minimized";

  private static boolean loaded;

  private Libraries() {}

  /** Throws IllegalStateException if no call could ever work. */
  static synchronized void load() {
    if (loaded) {
      return;
    }
    try {
      tryProtobuf();
      registerProviders();
      initializeClasses();
    } catch (IOException | ReflectiveOperationException | LinkageError e) {
      throw new IllegalStateException(REMEDY + " (" + e + ")", e);
    }
    loaded = true;
  }

  /** The generated code links to the library only when it runs. */
  private static SessionRequest tryProtobuf() throws IOException {
    var request = SessionRequest.newBuilder().setOpen(Open.newBuilder().putLabels("a", "b"));
    return SessionRequest.parseFrom(request.build().toByteArray());
  }

  /**
   * gRPC finds its parts through files that have the same name in several of its jars. By default,
   * the tools that merge jars keep only one of them.
   */
  private static void registerProviders() throws ReflectiveOperationException {
    var balancers = LoadBalancerRegistry.getDefaultRegistry();
    if (balancers.getProvider("pick_first") == null) {
      balancers.register(
          create(LoadBalancerProvider.class, "io.grpc.internal.PickFirstLoadBalancerProvider"));
    }
    var resolvers = NameResolverRegistry.getDefaultRegistry();
    if (resolvers.getProviderForScheme("dns") == null) {
      resolvers.register(
          create(NameResolverProvider.class, "io.grpc.internal.DnsNameResolverProvider"));
    }
  }

  private static <T> T create(Class<T> type, String name) throws ReflectiveOperationException {
    return Class.forName(name).asSubclass(type).getConstructor().newInstance();
  }

  /**
   * These are first used when work stops or a stream fails, which a full heap causes. Loading needs
   * memory, and a class whose initializer has failed stays unusable.
   */
  private static void initializeClasses() throws ClassNotFoundException {
    Set<Class<?>> seen = new HashSet<>();
    for (Class<?> type :
        List.of(
            SessionRequest.class,
            SessionResponse.class,
            HeartbeatRequest.class,
            com.google.rpc.Status.class,
            ErrorInfo.class,
            StatusProto.class,
            Call.class,
            CoordException.class,
            Exit.class,
            Machine.class,
            Run.class,
            Streams.class,
            Worker.class,
            LockSupport.class,
            InterruptedIOException.class,
            ClosedByInterruptException.class,
            CancellationException.class,
            Class.forName("java.lang.Shutdown"))) {
      initialize(type, seen);
    }
  }

  /** It includes the nested classes, and the messages within a message. */
  private static void initialize(Class<?> type, Set<Class<?>> seen) throws ClassNotFoundException {
    if (MessageLite.Builder.class.isAssignableFrom(type) || !seen.add(type)) {
      return;
    }
    Class.forName(type.getName(), true, type.getClassLoader());
    for (Class<?> nested : type.getNestMembers()) {
      initialize(nested, seen);
    }
    if (MessageLite.class.isAssignableFrom(type)) {
      for (Method method : type.getDeclaredMethods()) {
        Class<?> part = method.getReturnType();
        if (part.isEnum() || MessageLite.class.isAssignableFrom(part)) {
          initialize(part, seen);
        }
      }
    }
  }
}
