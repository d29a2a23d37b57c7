package main

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"
)

// login is a server for forward authentication that admits the user named in the cookie "session". The request headers
// Login-Status and Login-Delay steer its response, whose header Check describes what it was asked.
func login(ctx context.Context) error {
	context.AfterFunc(ctx, func() { os.Exit(0) })
	s := &http.Server{Addr: ":80", ReadHeaderTimeout: time.Hour, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		delay, _ := time.ParseDuration(r.Header.Get("Login-Delay"))
		time.Sleep(delay)
		check := []string{r.Method, r.RequestURI, strconv.FormatInt(r.ContentLength, 10)}
		for _, name := range []string{"Method", "Proto", "Host", "Uri", "For"} {
			check = append(check, r.Header.Get("X-Forwarded-"+name))
		}
		w.Header().Set("Check", strings.Join(check, " "))
		w.Header().Set("Set-Cookie", "renewed=1")
		status, _ := strconv.Atoi(r.Header.Get("Login-Status"))
		if session, err := r.Cookie("session"); err == nil {
			w.Header().Set("Remote-User", session.Value)
			return
		}
		w.Header().Set("Location", "https://login.test/start")
		w.WriteHeader(cmp.Or(status, http.StatusUnauthorized))
		fmt.Fprintln(w, "sign in")
	})}
	return s.ListenAndServe()
}
