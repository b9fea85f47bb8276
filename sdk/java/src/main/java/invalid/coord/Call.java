package invalid.coord;

import com.google.protobuf.Message;
import coord.api.v1.GetPrimaryRequest;
import coord.api.v1.GetPrimaryResponse;
import coord.api.v1.HeartbeatRequest;
import coord.api.v1.HeartbeatResponse;
import coord.api.v1.ListNodesRequest;
import coord.api.v1.ListNodesResponse;
import coord.api.v1.SessionRequest;
import coord.api.v1.SessionResponse;
import coord.api.v1.WatchRequest;
import coord.api.v1.WatchResponse;
import coord.api.v1.WithdrawRequest;
import coord.api.v1.WithdrawResponse;
import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.Context;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.MethodDescriptor.MethodType;
import io.grpc.Status;
import io.grpc.protobuf.ProtoUtils;
import java.util.Queue;
import java.util.concurrent.ArrayBlockingQueue;

/**
 * One gRPC call. The thread of its {@link Wait} does all that could block or take one of gRPC's
 * locks. Other threads may only use {@link #send} and {@link #connection}, and cancel the wait.
 */
final class Call<Q, R> implements AutoCloseable {
  static final MethodDescriptor<SessionRequest, SessionResponse> SESSION =
      method(
          MethodType.BIDI_STREAMING,
          "MemberService/Session",
          SessionRequest.getDefaultInstance(),
          SessionResponse.getDefaultInstance());
  static final MethodDescriptor<HeartbeatRequest, HeartbeatResponse> HEARTBEAT =
      method(
          MethodType.UNARY,
          "MemberService/Heartbeat",
          HeartbeatRequest.getDefaultInstance(),
          HeartbeatResponse.getDefaultInstance());
  static final MethodDescriptor<WithdrawRequest, WithdrawResponse> WITHDRAW =
      method(
          MethodType.UNARY,
          "MemberService/Withdraw",
          WithdrawRequest.getDefaultInstance(),
          WithdrawResponse.getDefaultInstance());
  static final MethodDescriptor<ListNodesRequest, ListNodesResponse> LIST_NODES =
      method(
          MethodType.UNARY,
          "DiscoveryService/ListNodes",
          ListNodesRequest.getDefaultInstance(),
          ListNodesResponse.getDefaultInstance());
  static final MethodDescriptor<GetPrimaryRequest, GetPrimaryResponse> GET_PRIMARY =
      method(
          MethodType.UNARY,
          "DiscoveryService/GetPrimary",
          GetPrimaryRequest.getDefaultInstance(),
          GetPrimaryResponse.getDefaultInstance());
  static final MethodDescriptor<WatchRequest, WatchResponse> WATCH =
      method(
          MethodType.SERVER_STREAMING,
          "DiscoveryService/Watch",
          WatchRequest.getDefaultInstance(),
          WatchResponse.getDefaultInstance());

  private static final Metadata.Key<String> AUTHORIZATION =
      Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);

  private static <Q extends Message, R extends Message> MethodDescriptor<Q, R> method(
      MethodType type, String name, Q request, R response) {
    return MethodDescriptor.newBuilder(
            ProtoUtils.marshaller(request), ProtoUtils.marshaller(response))
        .setType(type)
        .setFullMethodName("coord.api.v1." + name)
        .build();
  }

  private final Client client;
  private final MethodDescriptor<Q, R> method;
  private final Wait wait;
  private final Queue<Q> requests = new ArrayBlockingQueue<>(256);
  private ClientCall<Q, R> call;
  private boolean answered;
  private volatile Connection connection;
  private volatile boolean failed; // The connection is not to be used again.
  private volatile boolean sent;
  private volatile R response; // The next is requested only when this one is taken.
  private volatile Metadata trailers;
  private volatile Status status; // Null until the call has ended.

  Call(Client client, MethodDescriptor<Q, R> method, Wait wait) {
    this.client = client;
    this.method = method;
    this.wait = wait;
  }

  /** The request is null for a method that takes a stream. */
  Call<Q, R> start(String endpoint, Metadata headers, Q request) throws InterruptedException {
    connection = client.connections.acquire(endpoint, client.credentials.fresh());
    if (!connection.credentials.token().isEmpty()) {
      headers.put(AUTHORIZATION, "Bearer " + connection.credentials.token());
    }
    Context callers = Context.ROOT.attach(); // It may be that of a request which the caller serves.
    try {
      call = connection.channel().newCall(method, CallOptions.DEFAULT);
      call.start(new Listener(), headers);
    } finally {
      Context.ROOT.detach(callers);
    }
    call.request(1);
    if (request != null) {
      call.sendMessage(request);
      call.halfClose();
    }
    return this;
  }

  /** It never blocks, and drops the request if too many wait. */
  void send(Q request) {
    if (requests.offer(request)) {
      wait.wake();
    }
  }

  /** Null until it has one. */
  Connection connection() {
    return connection;
  }

  /** Whether a node may have got a request from {@link #send}. */
  boolean hasSent() {
    return sent;
  }

  /** Has the connection replaced when the call is closed. */
  void markFailed() {
    failed = true;
  }

  /** Sends the waiting requests, and returns the next response. The end of the call is an error. */
  R next(long timeout) throws InterruptedException {
    for (var limit = new Time.Limit(timeout); ; wait.pause(limit.left())) {
      while (!requests.isEmpty() && call.isReady()) {
        sent = true;
        wait.check();
        call.sendMessage(requests.remove());
      }
      Status end = status;
      R next = response;
      if (next != null) {
        response = null;
        answered = true;
        call.request(1);
        return next;
      }
      if (end != null || limit.isOver()) {
        failed = true;
        throw end == null ? CoordException.silent() : explain(end);
      }
    }
  }

  private CoordException explain(Status end) {
    CoordException error = CoordException.ofNode(end, trailers);
    if (error instanceof CoordException.Foreign) {
      client.discovery.followRestore();
    }
    return error == null ? client.credentials.explain(end, answered) : error;
  }

  /** How gRPC has ended the call, or null. */
  Status status() {
    return status;
  }

  @Override
  public void close() {
    try {
      if (call != null && !(answered && method.getType() == MethodType.UNARY)) {
        call.cancel("the caller has left", null);
      }
    } finally {
      if (connection != null) {
        client.connections.release(connection, failed);
      }
    }
  }

  private final class Listener extends ClientCall.Listener<R> {
    @Override
    public void onReady() {
      wait.wake();
    }

    @Override
    public void onMessage(R message) {
      response = message;
      wait.wake();
    }

    @Override
    public void onClose(Status end, Metadata metadata) {
      trailers = metadata;
      status = end;
      wait.wake();
    }
  }
}
