package cmdutil

import (
	"context"
	"errors"
	"io"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// This file explains the end of a command that was interrupted, or has lost its connection.

// unfinishedError ends a command whose operation continues without it.
type unfinishedError struct {
	cause  error
	advice string
}

func (e *unfinishedError) Error() string { return e.cause.Error() + "\n" + e.advice }
func (e *unfinishedError) Unwrap() error { return e.cause }

// Unfinished is Hint for an error that ends a wait, but not the operation. advice says what continues, and how to follow
// it. It is also shown after an interrupt.
func Unfinished(err error, advice string) error {
	if err == nil {
		return nil
	}
	return &unfinishedError{err, advice}
}

// IfInterrupted is Unfinished for a command whose other errors already give a next step: it adds the advice only if
// ctx has ended.
func IfInterrupted(ctx context.Context, err error, advice string) error {
	if ctx.Err() == nil {
		return err
	}
	return Unfinished(err, advice)
}

// InterruptText returns what to print for the error of a command that a signal has ended, or "".
func InterruptText(err error) string {
	if unfinished, ok := errors.AsType[*unfinishedError](err); ok {
		return "stopped waiting; " + unfinished.advice
	}
	if errors.Is(err, deploy.ErrInterrupted) {
		return deploy.ErrInterrupted.Error()
	}
	return ""
}

const (
	// transportText matches how the clients and the transports begin to describe a broken connection.
	transportText = `the connection to the manager was lost: |error during connect: |[A-Z][a-z]+ "https?://|` +
		`(?:read|readfrom|write) (?:tcp|unix) |(?:unexpected )?EOF\b`
	// lossAdvice is for a command that has no advice of its own.
	lossAdvice = "the command did not complete, but a change that was already sent may still take effect: " +
		"check `skep status`, then repeat the command"
)

// relayedLoss matches how gRPC describes a broken connection of the daemon.
var relayedLoss = regexp.MustCompile(`error reading from server: .*`)

// rewordedError gives an error another text.
type rewordedError struct {
	cause error
	text  string
}

func (e *rewordedError) Error() string { return e.text }
func (e *rewordedError) Unwrap() error { return e.cause }

// explainLoss rewords the error of a command whose connection has broken. It returns other errors unchanged.
func (a *App) explainLoss(err error) error {
	if err == nil || namesItsCause(err) {
		return err
	}
	for _, s := range a.sessions {
		w, ok := s.(*watchdog)
		if !ok || w.lastBreak.Load() == nil {
			continue
		}
		if cause := *w.lastBreak.Load(); followsFromBreak(err, cause) {
			raw := regexp.MustCompile(`(?:` + transportText + `|` + regexp.QuoteMeta(strings.ToValidUTF8(cause.Error(), "")) + `).*`)
			return reword(err, raw, "the connection to the daemon was lost")
		}
	}
	if deploy.Transient(err) {
		return reword(err, relayedLoss, "the daemon has lost an internal connection, as when the leader changes")
	}
	return err
}

// namesItsCause reports whether an error says more than that a connection has ended.
func namesItsCause(err error) bool {
	_, isTimeout := errors.AsType[*UnresponsiveError](err)
	_, isOfSSH := errors.AsType[*sshconn.LoginError](err)
	op, _ := errors.AsType[*net.OpError](err)
	isTLSAlert := op != nil && op.Op == "remote error"
	return isTimeout || isOfSSH || isTLSAlert
}

// followsFromBreak reports whether an error comes from a connection that has ended with cause, or from an attempt to
// replace it. The text proves nothing, because the output of a build may also end with "unexpected EOF".
func followsFromBreak(err, cause error) bool {
	request, _ := errors.AsType[*url.Error](err)
	op, _ := errors.AsType[*net.OpError](err)
	cannotReconnect := request != nil && strings.HasPrefix(request.URL, "http://skep/") && op != nil && op.Op == "dial"
	isCause := func(e error) bool { return errors.Is(err, e) }
	return cannotReconnect || slices.ContainsFunc([]error{cause, io.EOF, io.ErrUnexpectedEOF, net.ErrClosed}, isCause)
}

// reword replaces the first match of raw in the text of an error. It adds lossAdvice unless other advice follows.
func reword(err error, raw *regexp.Regexp, cause string) error {
	text := err.Error()
	at := raw.FindStringIndex(text)
	if at == nil {
		return err
	}
	advice := text[at[1]:]
	if advice == "" {
		advice = "\n" + lossAdvice
	}
	return &rewordedError{err, text[:at[0]] + cause + advice}
}
