package keeper

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/dnsnames"
	"github.com/skep-dev/skep/internal/platform/detached"
)

const (
	// callTimeout is the timeout for one request to the keeper.
	callTimeout = 5 * time.Second
	// askEvery is the interval between health checks of the keeper.
	askEvery = 10 * time.Second
)

// Config configures a Keeper. Without a Program, the Keeper serves DNS in process until it is closed, using the
// network namespace of the thread that calls New.
type Config struct {
	// Program is the path and leading arguments of a command that calls ServeArgs.
	Program []string
	// Socket is the keeper's control socket; LogFile receives its output.
	Socket, LogFile string
	// Log is required.
	Log *slog.Logger
}

// held is a sandbox and its sockets.
type held struct {
	Sandbox
	sockets

	// claimed is set once this daemon has called Answer for the sandbox.
	claimed bool
}

// Keeper is the daemon's side of the node's keeper.
type Keeper struct {
	cfg   Config
	space int           // network namespace of the host
	here  *server       // in-process server if there is no Program; else nil
	found *net.UnixConn // connection to an existing keeper, until Run takes it
	work  chan struct{} // signaled when a keeper is needed

	mu        sync.Mutex
	names     dnsnames.Table
	sandboxes map[string]*held
	leases    map[string]time.Duration
	link      *link         // nil while no keeper runs
	linked    chan struct{} // closed and replaced when link is set
}

// New returns a Keeper. If a keeper is already running, New recovers its sockets and leases while it continues to
// serve. Unless Program is empty, the caller must then call Run, which drops the recovered sandboxes that have not
// been claimed with Answer.
func New(cfg Config) (*Keeper, error) {
	k := &Keeper{
		cfg: cfg, work: make(chan struct{}, 1), sandboxes: map[string]*held{}, leases: map[string]time.Duration{}, linked: make(chan struct{}),
	}
	var err error
	k.space, err = ownSpace()
	if err != nil {
		return nil, err
	}
	if len(cfg.Program) == 0 {
		k.here, err = newServer(k.space, cfg.Log)
		if err != nil {
			return nil, errors.Join(err, unix.Close(k.space))
		}
		return k, nil
	}
	c, err := detached.Dial(cfg.Socket)
	if err != nil {
		return k, nil // none runs
	}
	if err := k.recoverState(c); err != nil {
		cfg.Log.Warn("skep-keeper is not working; replacing it", slog.Any("error", err))
		ctx, cancel := context.WithTimeout(context.Background(), 2*callTimeout) //nolint:forbidigo // bounded; there is no caller to cancel it
		defer cancel()
		if err := errors.Join(c.Close(), detached.End(ctx, cfg.Socket)); err != nil {
			cfg.Log.Error("skep-keeper does not exit", slog.Any("error", err))
		}
		return k, nil
	}
	k.found = c
	return k, nil
}

// recoverState recovers the sandboxes and leases of a running keeper.
func (k *Keeper) recoverState(c *net.UnixConn) error {
	if err := errors.Join(c.SetDeadline(time.Now().Add(callTimeout)), detached.Send(c, request{ID: 1, Tell: true})); err != nil {
		return err
	}
	for {
		var r reply
		files, err := detached.Receive(c, &r)
		if err != nil {
			return err
		}
		if r.Sandbox == nil {
			maps.Copy(k.leases, r.Leases)
			return c.SetDeadline(time.Time{})
		}
		if len(files) != 2 {
			return errors.Join(fmt.Errorf("sandbox %s came with %d sockets", r.Sandbox.ID, len(files)), detached.CloseAll(files))
		}
		k.sandboxes[r.Sandbox.ID] = &held{Sandbox: *r.Sandbox, sockets: sockets{files[0], files[1]}}
	}
}

// Close releases the daemon's resources. A keeper process keeps running; an in-process server stops. Run must have
// returned.
func (k *Keeper) Close() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	errs := []error{unix.Close(k.space)}
	for id, h := range k.sandboxes {
		errs = append(errs, h.close())
		delete(k.sandboxes, id)
	}
	if k.here != nil {
		k.here.dropOthers(nil)
		errs = append(errs, k.here.leases.timer.Close())
	}
	if k.found != nil {
		errs = append(errs, k.found.Close())
	}
	return errors.Join(errs...)
}

// End stops the keeper process. Run must have returned.
func (k *Keeper) End(ctx context.Context) error {
	if k.here != nil {
		return nil
	}
	if err := detached.End(ctx, k.cfg.Socket); err != nil {
		return fmt.Errorf("stop skep-keeper: %w", err)
	}
	return nil
}

// Learn applies an update to the DNS records. With wait, it blocks until the keeper has applied it or callTimeout
// has passed.
func (k *Keeper) Learn(u dnsnames.Update, wait bool) {
	if u.Empty() {
		return
	}
	k.mu.Lock()
	if k.here != nil {
		k.mu.Unlock()
		_ = k.here.handle(&request{Names: &u}, nil) // a name update cannot fail
		return
	}
	k.names.Merge(u)
	l := k.link
	if l == nil {
		k.mu.Unlock()
		return // no keeper runs; the next one gets the full state
	}
	if l.blank {
		u, l.blank = k.names.Snapshot(), false
	}
	done := l.put(&request{Names: &u})
	k.mu.Unlock()
	if !wait {
		return
	}
	late := time.NewTimer(callTimeout)
	defer late.Stop()
	select {
	case <-done:
	case <-l.ended:
	case <-late.C: // Run restarts an unresponsive keeper
	}
}

// Answer starts serving DNS for a sandbox on the address at, in the network namespace whose descriptor is space, and
// returns the ports. It does not wait for a keeper: queries queue in the sockets until one runs. A sandbox recovered
// from a previous daemon keeps its ports.
func (k *Keeper) Answer(space int, at netip.Addr, b Sandbox) (Ports, error) {
	k.mu.Lock()
	had := k.sandboxes[b.ID]
	k.mu.Unlock()
	var s sockets
	err := within(space, func() (err error) {
		if had != nil && !had.claimed && had.in() {
			s = had.sockets
			return nil
		}
		s, err = openSockets(at)
		return err
	})
	if err != nil {
		return Ports{}, err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if had != nil && had.sockets != s {
		err = had.close()
	}
	k.sandboxes[b.ID] = &held{Sandbox: b, sockets: s, claimed: true}
	if k.here == nil && k.link == nil {
		k.wake() // the new keeper gets the full state
		return s.ports(), err
	}
	files, dup := duplicates(s)
	if err := errors.Join(err, dup); err != nil {
		return Ports{}, err
	}
	if k.here != nil {
		return s.ports(), k.here.handle(&request{Sandbox: &b}, files)
	}
	k.link.put(&request{Sandbox: &b}, files...)
	return s.ports(), nil
}

// Forget stops serving DNS for a sandbox.
func (k *Keeper) Forget(id string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	h := k.sandboxes[id]
	if h == nil {
		return nil
	}
	delete(k.sandboxes, id)
	if k.here != nil {
		k.here.drop([]string{id})
	} else if k.link != nil {
		k.link.put(&request{Drop: []string{id}})
	}
	return h.close()
}

// Answered returns the number of DNS queries by outcome: skep (resolved locally), host (forwarded), nobody (unknown
// and not forwarded) or failed.
func (k *Keeper) Answered(ctx context.Context) (map[string]uint64, error) {
	if k.here != nil {
		return k.here.counts.all(), nil
	}
	k.mu.Lock()
	idle := k.link == nil
	k.mu.Unlock()
	if idle {
		return nil, nil
	}
	r, err := k.call(ctx, &request{})
	return r.Answered, err
}

// Renew starts or extends the leases of containers to until, a time on the boot clock (see Now). A nil error means
// that the keeper has recorded them: unless a lease is renewed, the keeper kills all of the container's processes at
// that time, whether or not a daemon is running.
func (k *Keeper) Renew(ctx context.Context, until time.Duration, containerIDs ...string) error {
	if k.here != nil {
		return errors.New("this node has no skep-keeper to stop containers while the daemon is down")
	}
	if len(containerIDs) == 0 {
		return nil
	}
	all := map[string]time.Duration{}
	for _, id := range containerIDs {
		all[id] = until
	}
	k.mu.Lock()
	maps.Copy(k.leases, all)
	k.wake()
	k.mu.Unlock()
	if _, err := k.call(ctx, &request{Leases: all}); err != nil {
		return fmt.Errorf("renew leases: %w", err)
	}
	return nil
}

// Release cancels leases without killing the containers; unknown IDs are ignored. It is also called for containers
// that have exited.
func (k *Keeper) Release(ctx context.Context, containerIDs ...string) error {
	k.mu.Lock()
	known := false
	for _, id := range containerIDs {
		_, leased := k.leases[id]
		known = known || leased
		delete(k.leases, id)
	}
	k.mu.Unlock()
	if !known {
		return nil
	}
	if _, err := k.call(ctx, &request{Release: containerIDs}); err != nil {
		return fmt.Errorf("release leases: %w", err)
	}
	return nil
}

// Leases returns the expiry of each lease by container ID, including leases recovered from a previous daemon.
func (k *Keeper) Leases(ctx context.Context) (map[string]time.Duration, error) {
	k.mu.Lock()
	none := len(k.leases) == 0
	k.mu.Unlock()
	if none {
		return nil, ctx.Err()
	}
	r, err := k.call(ctx, &request{})
	if err != nil {
		return nil, fmt.Errorf("list leases: %w", err)
	}
	return r.Leases, nil
}

// wake asks Run to start a keeper if none is running. Callers hold mu.
func (k *Keeper) wake() {
	select {
	case k.work <- struct{}{}:
	default: // already signaled
	}
}

// everything queues the full state for a keeper. Callers hold mu.
func (k *Keeper) everything(l *link) error {
	l.blank = k.names.Empty() // this daemon has no records yet; keep the keeper's
	if !l.blank {
		all := k.names.Snapshot()
		l.put(&request{Names: &all})
	}
	ids := slices.AppendSeq([]string{}, maps.Keys(k.sandboxes)) // never nil, which the keeper would read as no list
	slices.Sort(ids)
	for _, id := range ids {
		h := k.sandboxes[id]
		files, err := duplicates(h.sockets)
		if err != nil {
			return err
		}
		l.put(&request{Sandbox: &h.Sandbox}, files...)
	}
	l.put(&request{Only: &ids, Leases: maps.Clone(k.leases)})
	return nil
}
