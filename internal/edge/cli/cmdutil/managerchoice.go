package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
)

// leaderTimeout is how long a manager may take to find out that it has no leader.
const leaderTimeout = 2 * time.Second

var (
	errNoLeader = errors.New("it has no leader")
	errSilent   = errors.New("its daemon does not respond")
)

// candidate is the result of checking one link.
type candidate struct {
	index int
	info  swarm.Info
	err   error
}

// choose selects the first manager that has a leader, beginning with the current one. If there is none, it selects one
// without a leader, which can report what is wrong.
func (f *failover) choose(ctx context.Context) error {
	isFirstUse := f.swarm != nil && f.swarm.id == ""
	var found []candidate
	for n := 0; n < len(f.links) && (isFirstUse || best(found, nil) < 0) && ctx.Err() == nil; n++ {
		c := candidate{index: (f.current + n) % len(f.links)}
		c.info, c.err = f.check(ctx, f.links[c.index])
		found = append(found, c)
	}
	if best(found, errNoLeader) < 0 {
		f.retrySlow(ctx, found, isFirstUse)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	n := best(found, nil)
	if n < 0 {
		n = best(found, errNoLeader)
	}
	if n < 0 {
		return &NoManagerError{Reasons: f.reasons(found)}
	}
	if isFirstUse {
		if err := f.checkAgreement(found, found[n]); err != nil {
			return err
		}
	}
	if f.swarm != nil {
		f.swarm.record(found[n].info)
	}
	chosen := found[n].index
	if chosen != f.current {
		f.warn(fmt.Sprintf("switched to the manager at %s\n  %s", f.links[chosen].host, strings.Join(f.reasons(found), "\n  ")))
	}
	f.current = chosen
	f.links[chosen].suspect.Store(false)
	return nil
}

// best returns the position of the first candidate that works or has the accepted error, or -1.
func best(found []candidate, accepted error) int {
	return slices.IndexFunc(found, func(c candidate) bool { return c.err == nil || errors.Is(c.err, accepted) })
}

// retrySlow checks the candidates that have timed out again, with longer timeouts: all, or until one works.
func (f *failover) retrySlow(ctx context.Context, found []candidate, all bool) {
	for n := range found {
		c := &found[n]
		l := f.patient[c.index]
		if !isTimeout(c.err) || l == f.links[c.index] || ctx.Err() != nil {
			continue
		}
		f.warn("no manager has responded in time; waiting longer for " + l.host)
		c.info, c.err = f.check(ctx, l)
		if !isTimeout(c.err) {
			l.suspect.Store(true) // until it is chosen
			f.links[c.index] = l
		}
		if c.err == nil && !all {
			return
		}
	}
}

func isTimeout(err error) bool {
	if login, ok := errors.AsType[*sshconn.LoginError](err); ok {
		return strings.Contains(login.Printed, "timed out")
	}
	return errors.Is(err, errSilent) || errors.Is(err, os.ErrDeadlineExceeded)
}

// checkAgreement decides whether the swarm of the chosen manager is the one that the user means by a new list of hosts.
func (f *failover) checkAgreement(found []candidate, chosen candidate) error {
	host, isConfirmed := f.links[chosen.index].host, chosen.index == 0
	for _, c := range found {
		if c.err != nil || c.index == chosen.index {
			continue
		}
		if c.info.Cluster.ID != chosen.info.Cluster.ID {
			return fmt.Errorf("%s and %s belong to different swarms: remove one from your hosts", host, f.links[c.index].host)
		}
		isConfirmed = true
	}
	if !isConfirmed {
		return fmt.Errorf("these hosts are used for the first time, and no other confirms the swarm of %s: name it alone with -H\n  %s",
			host, strings.Join(f.reasons(found), "\n  "))
	}
	return nil
}

// reasons describes the candidates that do not work.
func (f *failover) reasons(found []candidate) (reasons []string) {
	for _, c := range found {
		if host := f.links[c.index].host; c.err != nil {
			cause := strings.TrimPrefix(ErrorText(c.err.Error()), "connect to "+host+": ")
			reasons = append(reasons, host+": "+strings.ReplaceAll(cause, "\n", "; "))
		}
	}
	return reasons
}

// check fails unless the daemon of a link is a working manager of the right swarm.
func (f *failover) check(ctx context.Context, l *link) (swarm.Info, error) {
	s, err := l.membership(ctx)
	isRefusal := errdefs.IsPermissionDenied(err) || errdefs.IsUnauthorized(err)
	switch {
	case isRefusal && f.swarm == nil:
		return s, nil // all managers would refuse, and the command reports it
	case errors.Is(err, context.DeadlineExceeded):
		return s, errSilent
	case err != nil:
		return s, err
	case s.LocalNodeState == swarm.LocalNodeStateLocked:
		return s, errors.New("it is locked: run `skep unlock` there")
	case !s.ControlAvailable:
		return s, errors.New("it is not a manager")
	}
	if f.swarm != nil {
		err = f.swarm.verify(s)
	}
	if err == nil && s.Cluster == nil {
		err = errNoLeader
	}
	return s, err
}

// membership returns what the link's daemon reports of its swarm, if it responds in time.
func (l *link) membership(ctx context.Context) (swarm.Info, error) {
	if l.proxied == nil {
		conn, err := l.Dial(ctx) // without a timeout of its own, because ssh may ask the user
		if err != nil {
			return swarm.Info{}, err
		}
		_ = conn.Close() // the session stays
	}
	c, err := l.client(l.Dial)
	if err != nil {
		return swarm.Info{}, err
	}
	defer c.Close() //nolint:errcheck // only idle connections
	ping, cancel := context.WithTimeout(ctx, l.timeouts.answer)
	defer cancel()
	if _, err := c.Ping(ping, client.PingOptions{NegotiateAPIVersion: true}); err != nil {
		return swarm.Info{}, err
	}
	ctx, cancel = context.WithTimeout(ctx, l.timeouts.answer+leaderTimeout)
	defer cancel()
	info, err := c.Info(ctx, client.InfoOptions{})
	return info.Info.Swarm, err
}
