package invalid.coord;

import io.grpc.ManagedChannel;
import io.grpc.okhttp.OkHttpChannelBuilder;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.Socket;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import javax.net.SocketFactory;

/**
 * A channel to one endpoint. It makes the channel's sockets itself, because gRPC would neither
 * limit nor abort a connection attempt or a handshake, each of which blocks a thread.
 */
final class Connection extends SocketFactory {
  private static final Map<String, ?> SHUFFLE =
      Map.of(
          "loadBalancingConfig", List.of(Map.of("pick_first", Map.of("shuffleAddressList", true))));

  final String endpoint;
  final Credentials.Contents credentials;

  /** The calls in progress. {@link Connections} guards it. */
  int calls;

  private final Threads threads;
  private final Set<Socket> sockets = ConcurrentHashMap.newKeySet();
  private volatile boolean closed;
  private ManagedChannel channel;

  Connection(String endpoint, Credentials.Contents credentials, Threads threads) {
    this.endpoint = endpoint;
    this.credentials = credentials;
    this.threads = threads;
  }

  synchronized ManagedChannel channel() {
    if (closed) {
      throw new CoordException.Closed();
    }
    if (channel == null) {
      var builder = OkHttpChannelBuilder.forTarget("dns:///" + endpoint).socketFactory(this);
      builder.directExecutor().offloadExecutor(threads.pool).transportExecutor(threads.pool);
      builder.scheduledExecutorService(threads.timer).proxyDetector(address -> null);
      builder.disableServiceConfigLookUp().defaultServiceConfig(SHUFFLE).disableRetry();
      builder.maxInboundMessageSize(64 << 20).flowControlWindow(1 << 20);
      if (credentials.tls() == null) {
        builder.usePlaintext();
      } else {
        var factory = credentials.tls().getSocketFactory();
        builder.sslSocketFactory(factory);
        builder.tlsConnectionSpec(
            new String[] {"TLSv1.3", "TLSv1.2"}, factory.getDefaultCipherSuites());
      }
      channel = builder.build();
    }
    return channel;
  }

  void close() {
    closeSockets();
    synchronized (this) {
      if (channel != null) {
        channel.shutdownNow();
      }
    }
  }

  void closeSockets() {
    closed = true;
    for (Socket socket : sockets) {
      try {
        socket.close();
      } catch (IOException ignored) {
        // It is of no more use either way.
      }
    }
  }

  @Override
  public Socket createSocket(InetAddress host, int port) throws IOException {
    Socket socket = new Socket(Proxy.NO_PROXY);
    sockets.removeIf(Socket::isClosed);
    sockets.add(socket);
    try {
      if (closed) {
        throw new IOException("the connection is closed");
      }
      socket.connect(new InetSocketAddress(host, port), 5000);
      return socket;
    } catch (IOException e) {
      socket.close();
      throw e;
    }
  }

  @Override
  public Socket createSocket(String host, int port) throws IOException {
    return createSocket(InetAddress.getByName(host), port);
  }

  @Override
  public Socket createSocket(String host, int port, InetAddress local, int localPort) {
    throw new UnsupportedOperationException("gRPC chooses no local address");
  }

  @Override
  public Socket createSocket(InetAddress host, int port, InetAddress local, int localPort) {
    throw new UnsupportedOperationException("gRPC chooses no local address");
  }
}
