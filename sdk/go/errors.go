package coord

import (
	"errors"
	"fmt"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"

	"coord.invalid/coord/internal/lease"
)

// Test for these with [errors.Is].
var (
	// ErrLost means that a term ended, or the client was closed, while the work ran. It may have completed.
	ErrLost = lease.ErrLost
	// ErrLocked means that a lock was not free, with NoWait or until the wait ended.
	ErrLocked = errors.New("coord: the lock is not free")
	// ErrUnavailable means that a lock was not acquired for lack of an answer. It may be free.
	ErrUnavailable = errors.New("coord: no answer from the nodes in time")
	// ErrNotFound means that the group does not exist.
	ErrNotFound = errors.New("coord: no such group")
	// ErrDenied means that every endpoint has refused the credentials.
	ErrDenied = errors.New("coord: access denied")
	// ErrClosed means that [Client.Close] was called.
	ErrClosed = errors.New("coord: the client is closed")
)

var (
	errForeign = errors.New("coord: an endpoint leads to another cluster")
	errInvalid = errors.New("coord: invalid request")
	errSilent  = errors.New("coord: the node does not answer")
	errAborted = errors.New("coord: the work ended without returning")
)

func nodeError(reason, message string, metadata map[string]string) error {
	kind := map[string]error{"NOT_FOUND": ErrNotFound, "INVALID_ARGUMENT": errInvalid,
		"PERMISSION_DENIED": ErrDenied, "UNAUTHENTICATED": ErrDenied}[reason]
	if _, held := metadata["holder"]; held && reason == "CONFLICT" {
		kind = ErrLocked
	} else if metadata["foreign_cluster"] != "" {
		kind = errForeign
	} else if kind == nil {
		kind = errors.New("coord: " + reason)
	}
	return fmt.Errorf("%w: %s", kind, message)
}

// fromStatus leaves an error as it is unless it comes from a node.
func fromStatus(err error) error {
	s := status.Convert(err)
	for _, detail := range s.Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok && info.Domain == "coord" {
			return nodeError(info.Reason, s.Message(), info.Metadata)
		}
	}
	return err
}
