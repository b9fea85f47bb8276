// Service is an HTTP server that listens only while it is the primary.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"syscall"

	"coord.invalid/coord"
)

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: service GROUP MEMBER HOST:PORT")
	}
	member := coord.Member{Group: os.Args[1], ID: os.Args[2], Address: os.Args[3], ReportsReady: true}
	client, err := coord.NewClient(coord.ConfigFromEnv())
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	err = client.Run(ctx, member, func(ctx context.Context, grant *coord.Grant) error {
		return serve(ctx, member, grant)
	})
	if err != nil {
		log.Fatal(err)
	}
}

func serve(ctx context.Context, member coord.Member, grant *coord.Grant) error {
	listener, err := net.Listen("tcp", member.Address)
	if err != nil {
		return err
	}
	// Shutdown would also wait for idle and slow callers, which could outlast the stop margin.
	var requests sync.RWMutex
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requests.RLock()
		defer requests.RUnlock()
		if !grant.Valid() {
			http.Error(w, "not the primary", http.StatusServiceUnavailable)
			return
		}
		fmt.Fprint(w, member.ID) // A real service would write here, with grant.Term().
	})}
	grant.Ready()
	go func() {
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			log.Fatal(err)
		}
	}()

	<-ctx.Done() // In a planned move, the routers have drained by now.
	server.Close()
	listener.Close() // Serve may not have begun.
	requests.Lock()  // Waits for the handlers that have passed the check.
	defer requests.Unlock()
	return nil
}
