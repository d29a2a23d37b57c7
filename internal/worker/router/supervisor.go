package router

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"reflect"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/detached"
	"github.com/skep-dev/skep/internal/platform/programs"
	"github.com/skep-dev/skep/internal/worker/router/companion"
	"github.com/skep-dev/skep/internal/worker/router/proxy"
)

const (
	// checkEvery is the interval between health checks of the processes, and retryEvery the one while there is a fault.
	checkEvery = 10 * time.Second
	retryEvery = time.Second
)

// supervisor is the state of Run.
type supervisor struct {
	*Router

	// config is what every process has; nil while the node does not route.
	config *proxy.Config
	// settings are the last that the managers sent. They are nil after a recovery, until the first update.
	settings *skepv1.RouterSettings
	// linkFault is the error of the last attempt to connect the namespace.
	linkFault error
	ports     ports

	active  *instance // accepts connections; nil if none does
	retired []*instance
	readers sync.WaitGroup

	// After a process has failed with startFault, the next starts no earlier than nextStart.
	starts     *backoff.Backoff
	nextStart  time.Time
	startFault error
	// nextCheck is when the processes are checked and faults are retried.
	nextCheck time.Time
}

// Run keeps a router process running while the node routes, until ctx is done. The processes outlive Run.
func (r *Router) Run(ctx context.Context) error {
	s := &supervisor{
		Router: r, ports: ports{},
		starts: backoff.New(backoff.Policy{First: time.Millisecond, Max: 5 * time.Second, Growth: 4, Good: checkEvery}),
	}
	defer s.close()
	s.recover(ctx)
	for {
		periodic := !time.Now().Before(s.nextCheck)
		queue := r.takeQueue()
		var updates []proxy.Update
		for _, q := range queue {
			updates = append(updates, s.merge(ctx, q.update)...)
		}
		fault := s.reconcile(ctx, updates, periodic)
		if ctx.Err() != nil {
			return nil
		}
		if fault != nil && fmt.Sprint(r.Fault()) != fault.Error() {
			r.cfg.Log.LogAttrs(ctx, slog.LevelError, "the HTTPS router does not serve all routes", slog.Any("error", fault))
		}
		r.publish(s.all(), fault)
		for _, q := range queue {
			close(q.done)
		}
		if due := time.Now().Add(s.interval(fault)); periodic || due.Before(s.nextCheck) { // updates must not postpone it
			s.nextCheck = due
		}
		s.wait(ctx, s.config != nil || fault != nil)
	}
}

// interval returns the time until the next check.
func (s *supervisor) interval(fault error) time.Duration {
	switch {
	case time.Now().Before(s.nextStart):
		return min(time.Until(s.nextStart), retryEvery)
	case fault != nil || s.active == nil:
		return retryEvery
	}
	return checkEvery
}

// wait serves scrapes until there is work or, with checks, until the next one is due.
func (s *supervisor) wait(ctx context.Context, checks bool) {
	var timer <-chan time.Time
	if checks {
		timer = time.After(time.Until(s.nextCheck))
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.work:
			return
		case <-timer:
			return
		case q := <-s.metrics.scrapes:
			q.result <- s.load(ctx, q.responses)
		}
	}
}

// close releases the daemon's connections and its copies of the sockets.
func (s *supervisor) close() {
	for _, i := range s.all() {
		_ = i.conn.Close()
	}
	s.readers.Wait()
	_, _ = s.ports.open()
	s.logs.close()
}

func (s *supervisor) all() []*instance {
	if s.active == nil {
		return slices.Clone(s.retired)
	}
	return append(slices.Clone(s.retired), s.active)
}

// recover adopts the processes of a previous daemon, and the configuration and ports of the newest.
func (s *supervisor) recover(ctx context.Context) {
	for _, socket := range slices.Backward(s.sockets()) {
		c, err := detached.Dial(socket)
		if err != nil {
			_ = os.Remove(socket) // its process is gone
			continue
		}
		i, err := s.watch(socket, c)
		if err != nil {
			continue
		}
		s.retired = append(s.retired, i)
		state, ok := s.call(ctx, i, companion.Request{Recover: true})
		if !ok {
			continue
		}
		s.ports.adopt(state.files)
		if state.Config == nil || state.Config.Settings == nil || state.Config.Settings.HTTPSPort == 0 { // it was never configured
			s.discard(ctx, i, nil)
			continue
		}
		if s.config == nil {
			s.config = new(proxy.Config)
			s.config.Merge(*state.Config)
		}
		if s.active == nil && !state.Retired {
			s.active, s.retired = i, s.retired[:len(s.retired)-1]
		} else {
			s.call(ctx, i, companion.Request{Retire: true})
		}
	}
}

// watch returns the instance for a connection, and reads from it until it ends.
func (s *supervisor) watch(socket string, c *net.UnixConn) (*instance, error) {
	i, err := newInstance(socket, c)
	if err != nil {
		return nil, err
	}
	s.readers.Go(func() {
		i.read(s.observe, s.takeHandover)
		s.wake()
	})
	return i, nil
}

// merge applies an update to the configuration, and returns what the processes must be sent.
func (s *supervisor) merge(ctx context.Context, u *skepv1.RouterUpdate) []proxy.Update {
	if u.GetComplete() && u.GetSettings() == nil {
		s.stop(ctx)
		return nil
	}
	if u.GetSettings() != nil {
		s.settings = u.GetSettings()
		if s.config == nil {
			s.config = new(proxy.Config)
		}
	}
	if s.config == nil || proto.Size(u) == 0 {
		return nil
	}
	update := convertUpdate(u)
	if u.GetSettings() != nil {
		update.Settings = s.connect(ctx)
	}
	s.config.Merge(update)
	return []proxy.Update{update}
}

// connect attaches the namespace to its networks, and returns the settings that result.
func (s *supervisor) connect(ctx context.Context) *proxy.Settings {
	s.cfg.Network.SetRouterPorts(s.settings)
	joined, err := s.cfg.Network.AttachRouter(ctx, convertLinks(s.settings.GetLinks()))
	s.linkFault = nil
	if err != nil {
		s.linkFault = fmt.Errorf("%w; `skep net check` examines this node's networks", err)
	}
	return new(convertSettings(s.settings, joined))
}

// stop ends all processes, and releases the ports and the namespace.
func (s *supervisor) stop(ctx context.Context) {
	for _, i := range s.all() {
		s.discard(ctx, i, nil)
	}
	_, _ = s.ports.open()
	s.config, s.settings, s.linkFault, s.startFault = nil, nil, nil, nil
	s.cfg.Network.SetRouterPorts(nil)
	if err := s.cfg.Network.DetachRouter(); err != nil {
		s.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "cannot remove the network namespace of the HTTPS router", slog.Any("error", err))
	}
	s.readers.Wait()
	s.metrics.retain(nil)
	s.logs.retain(nil)
}

// mayRemove reports whether an update can remove a service.
func mayRemove(u proxy.Update) bool {
	return u.Complete || slices.Contains(slices.Collect(maps.Values(u.Services)), nil)
}

// reconcile sends updates to the processes, and makes the ports and processes match the configuration. It returns the
// router's fault.
func (s *supervisor) reconcile(ctx context.Context, updates []proxy.Update, periodic bool) error {
	if s.config == nil {
		return nil
	}
	if periodic && s.linkFault != nil {
		if settings := s.connect(ctx); !reflect.DeepEqual(*settings, s.config.Settings) {
			s.config.Settings = *settings
			updates = append(updates, proxy.Update{Settings: settings})
		}
	}
	s.broadcast(ctx, updates, periodic)
	changed, portFault := s.ports.open(s.config.Settings.HTTPPort, s.config.Settings.HTTPSPort)
	if changed && s.active != nil {
		s.call(ctx, s.active, companion.Request{Listen: true}, s.ports.files()...)
	}
	s.ensureProcess(ctx)
	if slices.ContainsFunc(updates, mayRemove) {
		s.metrics.retain(s.config.Services)
		s.logs.retain(s.config.Services)
	}
	faults := []error{s.startFault, portFault, s.linkFault}
	if s.active != nil {
		for _, text := range s.active.last.Load().Faults {
			faults = append(faults, errors.New(text))
		}
	}
	return errors.Join(faults...)
}

// broadcast sends updates to all processes and discards those that have exited. With check, it also discards those that
// do not respond.
func (s *supervisor) broadcast(ctx context.Context, updates []proxy.Update, check bool) {
	for _, i := range s.all() {
		if check || i.exited() {
			if _, ok := s.call(ctx, i, companion.Request{}); !ok {
				continue
			}
		}
		for _, u := range updates {
			if _, ok := s.call(ctx, i, companion.Request{Update: &u}); !ok {
				break
			}
		}
	}
}

// ensureProcess starts a process if none accepts connections or if that one is outdated, which it then retires.
func (s *supervisor) ensureProcess(ctx context.Context) {
	found, err := s.cfg.Programs.Find(programs.Router)
	old := s.active
	if old != nil && (err != nil || detached.Runs(old.conn, found[0]) && old.in(s.cfg.Network.RouterNamespace())) {
		s.startFault = nil
		return
	}
	if time.Now().Before(s.nextStart) {
		return
	}
	if err != nil {
		err = fmt.Errorf("the program %s is not installed. %s", programs.Router, s.cfg.Programs.Remedy)
	} else {
		err = s.start(ctx, found[0])
	}
	s.startFault = err
	if err != nil {
		s.nextStart = time.Now().Add(s.starts.Next())
	} else if old != nil {
		s.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "replaced skep-router; the previous process finishes its connections")
		s.retired = append(s.retired, old)
		s.call(ctx, old, companion.Request{Retire: true})
	}
}

// start starts a process and makes it the active one.
func (s *supervisor) start(ctx context.Context, program string) error {
	socket, c, err := startProcess(ctx, program, s.cfg)
	if err != nil {
		return err
	}
	i, err := s.watch(socket, c)
	if err != nil {
		return fmt.Errorf("start skep-router: %w", err)
	}
	if _, err := i.call(ctx, companion.Request{Update: new(s.config.Snapshot()), Listen: true}, s.ports.files()...); err != nil {
		return errors.Join(fmt.Errorf("start skep-router: %w; see %s", err, s.cfg.logFile()), i.kill(ctx))
	}
	s.active = i
	return nil
}

// call sends a request to a process. If that fails, it discards the process, which could otherwise send requests to
// stopped tasks.
func (s *supervisor) call(ctx context.Context, i *instance, r companion.Request, files ...int) (reply, bool) {
	answer, err := i.call(ctx, r, files...)
	if err != nil && ctx.Err() == nil {
		s.discard(ctx, i, err)
	}
	return answer, err == nil
}

// discard kills a process and forgets it. cause is nil if it is no longer needed.
func (s *supervisor) discard(ctx context.Context, i *instance, cause error) {
	if err := i.kill(ctx); err != nil {
		s.cfg.Log.LogAttrs(ctx, slog.LevelError, "skep-router does not exit", slog.Any("error", err))
	}
	s.retired = slices.DeleteFunc(s.retired, func(other *instance) bool { return other == i })
	if s.active != i {
		return
	}
	s.active = nil
	if cause == nil {
		return
	}
	s.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "skep-router failed; restarting it", slog.Any("error", cause))
	s.metrics.restarts.Inc()
	if delay := s.starts.Next(); s.starts.Failures() > 1 {
		s.nextStart, s.startFault = time.Now().Add(delay), fmt.Errorf("skep-router keeps failing: see %s", s.cfg.logFile())
	}
	s.wake()
}

// load asks the processes for their current load.
func (s *supervisor) load(ctx context.Context, responses map[string]bool) load {
	l := load{routing: s.config != nil, inFlight: map[string]int64{}, processes: map[string]*companion.Status{}}
	for _, i := range s.all() {
		status, _ := s.call(ctx, i, companion.Request{Tasks: true, Responses: responses})
		l.connections += status.Connections
		l.processes[i.socket] = &status.Status
		for _, t := range status.Tasks {
			if service := s.config.Services[t.ServiceID]; service != nil {
				l.inFlight[service.Name] += t.InFlight
			}
		}
	}
	return l
}
