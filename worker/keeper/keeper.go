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

	"github.com/skep-dev/skep/core/names"
	"github.com/skep-dev/skep/platform/resident"
)

const (
	// callTimeout bounds one exchange with a keeper.
	callTimeout = 5 * time.Second
	// askEvery is how often a keeper has to show that it works.
	askEvery = 10 * time.Second
)

// Config says what a Keeper's program is. Without one the Keeper itself answers
// names, as long as it is open, in the network namespace of the thread that calls New.
type Config struct {
	// Program, with its first arguments, runs ServeArgs.
	Program []string
	// Socket is where the program is found, LogFile gets its output.
	Socket, LogFile string
	// Log is required.
	Log *slog.Logger
}

// held is a sandbox and its sockets.
type held struct {
	Sandbox
	sockets

	// claimed is set once this daemon has asked for it.
	claimed bool
}

// Keeper is the daemon's side of the node's keeper.
type Keeper struct {
	cfg   Config
	space int           // network namespace of the host
	here  *server       // answers without a program; else nil
	found *net.UnixConn // to a keeper that ran already, until Run has it
	work  chan struct{} // has a value when there is something to do for a keeper

	mu        sync.Mutex
	names     names.Table
	sandboxes map[string]*held
	leases    map[string]time.Duration
	link      *link         // nil while no keeper runs
	linked    chan struct{} // closed and replaced when link is set
}

// New returns a Keeper. It takes over the sockets and leases of a keeper that runs, which goes
// on answering. Run has to follow, but for a Keeper without a program, and ends the answering for
// sandboxes that nobody has asked for by then.
func New(cfg Config) (*Keeper, error) {
	k := &Keeper{cfg: cfg, work: make(chan struct{}, 1), sandboxes: map[string]*held{}, leases: map[string]time.Duration{}, linked: make(chan struct{})}
	var err error
	if k.space, err = ownSpace(); err != nil {
		return nil, err
	}
	if len(cfg.Program) == 0 {
		if k.here, err = newServer(k.space, cfg.Log); err != nil {
			return nil, errors.Join(err, unix.Close(k.space))
		}
		return k, nil
	}
	c, err := resident.Dial(cfg.Socket)
	if err != nil {
		return k, nil // none runs
	}
	if err := k.takeBack(c); err != nil {
		cfg.Log.Warn("the process that answers containers' names does not work and is replaced", slog.Any("error", err))
		ctx, cancel := context.WithTimeout(context.Background(), 2*callTimeout) //nolint:forbidigo // bounded; there is no caller to cancel it
		defer cancel()
		if err := errors.Join(c.Close(), resident.End(ctx, cfg.Socket)); err != nil {
			cfg.Log.Error("the process that answers containers' names does not end", slog.Any("error", err))
		}
		return k, nil
	}
	k.found = c
	return k, nil
}

// takeBack learns what a keeper does.
func (k *Keeper) takeBack(c *net.UnixConn) error {
	if err := errors.Join(c.SetDeadline(time.Now().Add(callTimeout)), send(c, request{ID: 1, Tell: true})); err != nil {
		return err
	}
	for {
		var r reply
		files, err := receive(c, &r)
		if err != nil {
			return err
		}
		if r.Sandbox == nil {
			maps.Copy(k.leases, r.Leases)
			return c.SetDeadline(time.Time{})
		}
		if len(files) != 2 {
			return errors.Join(fmt.Errorf("sandbox %s came with %d sockets", r.Sandbox.ID, len(files)), closeAll(files))
		}
		k.sandboxes[r.Sandbox.ID] = &held{Sandbox: *r.Sandbox, sockets: sockets{files[0], files[1]}}
	}
}

// Close leaves the keeper to itself, or ends the answering where there is none. Run must have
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

// End ends the keeper for good. Run must have returned.
func (k *Keeper) End(ctx context.Context) error {
	if k.here != nil {
		return nil
	}
	if err := resident.End(ctx, k.cfg.Socket); err != nil {
		return fmt.Errorf("end the process that answers containers' names: %w", err)
	}
	return nil
}

// Learn changes what names mean. With wait it returns when they are answered so.
func (k *Keeper) Learn(u names.Update, wait bool) {
	if u.Empty() {
		return
	}
	k.mu.Lock()
	if k.here != nil {
		k.mu.Unlock()
		_ = k.here.handle(&request{Names: &u}, nil) // names cannot fail
		return
	}
	k.names.Merge(u)
	l := k.link
	if l == nil {
		k.mu.Unlock()
		return // nobody answers, and the next keeper is told everything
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
	case <-late.C: // Run ends a keeper that does not answer
	}
}

// Answer has the questions of a sandbox answered that come to an address in its network
// namespace, which is open as space, and returns the ports there. It waits for no keeper:
// questions wait in their socket until there is one. A sandbox that a former daemon had keeps
// its ports.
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
		k.wake() // who comes is told everything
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

// Forget ends the answering for a sandbox.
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

// Answered counts questions by who answered them: skep, host, nobody or failed.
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

// Renew lets containers run until a time of the boot clock (Now). The first call for a
// container begins its lease. When it returns nil the keeper has it: at that time it kills all
// processes of the container, whether a daemon runs or not, unless a later call moved it.
func (k *Keeper) Renew(ctx context.Context, until time.Duration, containerIDs ...string) error {
	if k.here != nil {
		return errors.New("this node has no process that could end containers without its daemon")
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

// Release ends leases without killing; unknown ids are no error. A container that has ended
// is released as well.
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

// Leases returns the leases that there are, by container id: what a daemon that has just
// started finds.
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

// wake has a keeper started if none runs. Callers hold mu.
func (k *Keeper) wake() {
	select {
	case k.work <- struct{}{}:
	default: // it is about to be
	}
}

// everything queues what a keeper has to know. Callers hold mu.
func (k *Keeper) everything(l *link) error {
	l.blank = k.names.Empty() // nobody has told this daemon yet, and the keeper may know more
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
