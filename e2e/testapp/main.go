// Command testapp is the program in the end-to-end tests' image. Its first argument selects what it does:
//
//	serve    responds to HTTP with its host name and the client's address, optionally after a startup delay
//	site     serves HTTP/1.1 and h2c on port 80, with a gRPC echo, an echo after an upgrade, slow or costly
//	         responses, and a readiness endpoint
//	login    answers the checks of forward authentication on port 80
//	alone    like serve, but records whether two instances ever run at once
//	whois    replies to TCP and UDP with its host name and the client's address
//	who      queries whois servers from a source port
//	survey   queries many names and ports at once
//	exit     exits with a status after a delay
//	log      prints numbered lines
//	get      requests a URL once
//	api      makes a request on /var/run/docker.sock
//	load     requests a URL for a duration and counts the failures
//	resolve  resolves a name
//	witness  reports its own run to a test
//
// It exits on SIGTERM; servers first finish their open requests.
package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "testapp:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	mode := "pause"
	if len(args) > 0 {
		mode, args = args[0], args[1:]
	}
	arg := func(i int, otherwise string) string {
		if i < len(args) {
			return args[i]
		}
		return otherwise
	}
	switch mode {
	case "pause":
		<-ctx.Done()
	case "serve":
		return serve(ctx, arg(0, ":80"), arg(1, "0s"))
	case "site":
		return site(ctx)
	case "login":
		return login(ctx)
	case "scripted":
		return scripted(ctx)
	case "api":
		return callAPI(ctx, arg(0, "GET"), arg(1, "/_ping"), arg(2, ""))
	case "alone":
		return singleton(ctx, arg(0, "."), arg(1, ":80"))
	case "witness":
		return witness(ctx, arg(0, ""))
	case "whois":
		return whois(ctx, args)
	case "survey":
		return survey(ctx, args)
	case "who":
		return who(arg(0, "tcp"), arg(1, "0"), args[min(2, len(args)):])
	case "get":
		return fetch(arg(0, ""))
	case "resolve":
		addrs, err := net.DefaultResolver.LookupHost(ctx, arg(0, ""))
		for _, a := range addrs {
			fmt.Println(a)
		}
		return err
	case "load":
		return load(ctx, arg(0, ""), arg(1, "10s"), arg(2, "500"), arg(3, loadTimeout.String()))
	case "exit":
		status, err := strconv.Atoi(arg(0, "1"))
		if err != nil {
			return err
		}
		after, err := time.ParseDuration(arg(1, "0s"))
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
		case <-time.After(after):
			os.Exit(status)
		}
	case "log":
		for i := 0; ctx.Err() == nil; i++ {
			fmt.Printf("line %d\n", i)
			fmt.Fprintf(os.Stderr, "error line %d\n", i)
			select {
			case <-ctx.Done():
			case <-time.After(200 * time.Millisecond):
			}
		}
	default:
		return fmt.Errorf("unknown mode %q", mode)
	}
	return nil
}

func serve(ctx context.Context, addr, after string) error {
	host, err := os.Hostname()
	if err != nil {
		return err
	}
	wait, err := time.ParseDuration(after)
	if err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return nil
	case <-time.After(wait):
	}
	// A short timeout would close connections that a client has dialed in advance, which it reports as a failed request.
	s := &http.Server{Addr: addr, ReadHeaderTimeout: time.Hour, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%s %s %s\n", host, os.Getenv("GREETING"), r.RemoteAddr)
	})}
	stopped := make(chan error, 1)
	go func() {
		<-ctx.Done()
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		stopped <- s.Shutdown(last)
	}()
	if err := s.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return <-stopped
}
