package swarmcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/engineversion"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// status is what `skep status --json` prints.
type status struct {
	Host     string          `json:"host"`
	Node     nodeStatus      `json:"node"`
	Managers quorum          `json:"managers"`
	Overview json.RawMessage `json:"overview,omitempty"`
	// Health is healthy, changing, degraded or down; the last two exactly if there are problems. It is unknown
	// on a worker without problems, which cannot see the swarm.
	Health string `json:"health"`
	// Problems are what is wrong and what to do, worst first.
	Problems []string `json:"problems"`
	// Notes are conditions that may be intended, and do not affect Health.
	Notes []string `json:"notes,omitempty"`

	overview *skepv1.OverviewResponse
	cutOff   bool // the node reports a membership error
	listed   bool // the node is among the managers that it knows
}

type nodeStatus struct {
	ID      string `json:"id"`
	Name    string `json:"name"`
	Addr    string `json:"addr"`
	State   string `json:"state"`
	Manager bool   `json:"manager"`
	Leader  bool   `json:"leader"`
	Version string `json:"version"`
	Dir     string `json:"data_root"`
	Running int    `json:"containers_running"`
}

// quorum is the state of the manager quorum.
type quorum struct {
	Total     int  `json:"total"`
	Reachable int  `json:"reachable"`
	Needed    int  `json:"needed"`
	Held      bool `json:"held"`
}

// CanLose returns how many more managers may fail while the swarm still takes writes.
func (q quorum) canLose() int { return max(0, q.Reachable-q.Needed) }

func statusCommand(a *cmdutil.App) *cobra.Command {
	var check bool
	c := &cobra.Command{
		Use:   "status",
		Short: "Show nodes, services and problems",
		Long: `Show the state of the whole swarm on one screen: this node, the managers and how many failures they
can tolerate, all nodes, and all services with their running and desired tasks. Problems and
suggested fixes are listed at the end. A global service that no node matches gets a note, and is
not a problem.

Tasks that are stopping, and tasks on a node that is down, do not count as running. A job or a
service that runs once ends as complete or failed. Symptoms are listed with their cause. With more
than 50 services, those with problems are shown first; skep ls shows all. On a worker, the command
shows only that node.

With --json, the field health is healthy, changing, degraded or down, and unknown on a worker that
has no problem itself.

The exit code is 0 whenever the daemon answers. With --check, it is 1 if there is a problem; notes do
not count.`,
		Example: `  skep status
  skep status --check
  skep --json status | jq .problems`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			s, err := readStatus(c.Context(), a)
			if err != nil {
				return err
			}
			s.tidyProblems()
			s.Health = s.health()
			if a.JSON {
				err = a.PrintJSON(s)
			} else {
				err = printStatus(a, s)
			}
			if err == nil && check && (len(s.Problems) > 0 || s.Health == health.Down) {
				return cmdutil.ExitError{Code: 1}
			}
			return err
		},
	}
	c.Flags().BoolVar(&check, "check", false, "exit with 1 if there is a problem")
	return c
}

// findAdvice follows the error of a manager without a leader.
const findAdvice = " If the managers run but all have new addresses, run `skep net find ADDRESS` here."

func readStatus(ctx context.Context, a *cmdutil.App) (status, error) {
	c, err := a.ConnectSwarm(ctx)
	if err != nil {
		return status{}, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // a node that is no manager has no overview to wait for
	var o *skepv1.OverviewResponse
	var overview errgroup.Group
	overview.Go(func() (err error) {
		o, err = cmdutil.Send(ctx, c, (*skepclient.Client).Overview)
		return err
	})
	info, err := c.Info(ctx, client.InfoOptions{})
	if err != nil {
		return status{}, cmdutil.Unreachable(c, err)
	}
	s := newStatus(c.DaemonHost(), info.Info)
	if !info.Info.Swarm.ControlAvailable {
		return s, nil
	}
	err = overview.Wait()
	if refusal, ok := errors.AsType[*skepclient.Error](err); ok && refusal.StatusCode == http.StatusForbidden {
		return s, err // it says nothing about the swarm
	}
	if err != nil {
		text := err.Error()
		if strings.Contains(text, "does not have a leader") {
			if strings.Contains(info.Info.Swarm.Error, "was removed from the swarm") {
				return s, nil
			}
			text += findAdvice
		}
		s.Problems = append(s.Problems, text)
		return s, nil
	}
	data, err := skepclient.Marshal(o)
	if err != nil {
		return s, fmt.Errorf("encode overview: %w", err)
	}
	s.addOverview(data, o)
	return s, nil
}

// health combines the swarm's health with the problems of this node.
func (s *status) health() string {
	swarmHealth := s.overview.GetHealth()
	switch {
	case swarmHealth == health.Down, s.overview == nil && (s.Node.State != string(swarm.LocalNodeStateActive) || s.cutOff):
		return health.Down
	case len(s.Problems) > 0:
		return health.Degraded
	default:
		return cmp.Or(swarmHealth, health.Unknown)
	}
}

// tidyProblems removes duplicates and the transport's error prefixes.
func (s *status) tidyProblems() {
	out := []string{}
	for _, p := range s.Problems {
		p = cmdutil.ErrorText(p)
		if p == context.DeadlineExceeded.Error() {
			p = "the managers did not respond in time: they may be electing a leader"
		}
		out = slices.DeleteFunc(out, func(earlier string) bool { return p == earlier+findAdvice })
		if !slices.Contains(out, p) {
			out = append(out, p)
		}
	}
	s.Problems = out
}

func newStatus(host string, i system.Info) status {
	s := status{Host: host, Problems: []string{}, Node: nodeStatus{
		ID: i.Swarm.NodeID, Name: i.Name, Addr: i.Swarm.NodeAddr, State: string(i.Swarm.LocalNodeState), Manager: i.Swarm.ControlAvailable,
		Version: engineversion.Skep(i.ServerVersion), Dir: i.DockerRootDir, Running: i.ContainersRunning,
	}}
	if s.Node.State == "" {
		s.Node.State = string(swarm.LocalNodeStateInactive)
	}
	s.listed = slices.ContainsFunc(i.Swarm.RemoteManagers, func(p swarm.Peer) bool { return p.NodeID != "" && p.NodeID == i.Swarm.NodeID })
	s.Managers = quorum{Total: i.Swarm.Managers, Needed: i.Swarm.Managers/2 + 1}
	switch i.Swarm.LocalNodeState {
	case swarm.LocalNodeStateActive:
	case swarm.LocalNodeStateLocked:
		s.Problems = append(s.Problems, "this manager is locked: run `skep unlock`")
	case swarm.LocalNodeStatePending:
		s.Problems = append(s.Problems, "the swarm has not accepted this node yet")
	case swarm.LocalNodeStateInactive, "":
		s.Problems = append(s.Problems, "this node is in no swarm: run `skep up`, or `skep up --join TOKEN ADDR`")
	case swarm.LocalNodeStateError:
		s.Problems = append(s.Problems, "this node cannot take part in its swarm")
	}
	if i.Swarm.Error != "" {
		s.Problems, s.cutOff = append(s.Problems, i.Swarm.Error), true
	}
	for _, w := range i.Warnings {
		// Docker's own hints, as about cgroup v1, are for `docker info`: nothing is wrong.
		if !strings.HasPrefix(w, "WARNING:") {
			s.Problems = append(s.Problems, w)
		}
	}
	return s
}

func (s *status) addOverview(data []byte, o *skepv1.OverviewResponse) {
	s.Overview, s.overview = data, o
	for _, n := range o.GetNodes() {
		if n.GetId() == s.Node.ID {
			s.Node.Leader = n.GetLeader()
		}
	}
	s.Managers = quorum{Total: int(o.GetQuorum().GetVoters()), Reachable: int(o.GetQuorum().GetReachable())}
	s.Managers.Needed = s.Managers.Total/2 + 1
	s.Managers.Held = s.Managers.Reachable >= s.Managers.Needed
	s.Problems = slices.DeleteFunc(s.Problems, func(own string) bool { // the swarm may add advice
		return slices.ContainsFunc(o.GetProblems(), func(p string) bool { return strings.HasPrefix(p, "node "+s.Node.Name+": "+own) })
	})
	s.Problems = append(s.Problems, o.GetProblems()...)
	for _, note := range o.GetNotes() {
		s.Notes = append(s.Notes, note.GetText())
	}
	for _, v := range o.GetServices() {
		if v.GetMode() == "global" && v.GetReason() == health.NoMatchingNode {
			s.Notes = append(s.Notes, fmt.Sprintf("global service %s runs no tasks: %s. If that is not intended, correct its constraints",
				v.GetName(), v.GetReason()))
		}
	}
}

func printStatus(a *cmdutil.App, s status) error {
	what := "worker"
	switch {
	case s.Node.State != string(swarm.LocalNodeStateActive):
		what = s.Node.State
	case s.Node.Leader:
		what = "manager, leader"
	case s.Node.Manager:
		what = "manager"
	case s.listed && s.cutOff:
		what = "manager, not started"
	}
	if name := s.overview.GetName(); name != "" {
		a.Infof("Name       %s", name)
	}
	a.Infof("Node       %s: %s%s", s.Node.Name, what, cmdutil.Prefixed(" at ", s.Node.Addr))
	a.Infof("Daemon     %s at %s, data in %s, %s running", s.Node.Version, s.Host, s.Node.Dir, phrase.Plural(s.Node.Running, "container"))
	if o := s.overview; o != nil {
		printSwarm(a, s, o)
		printLevel(a, o.GetLevel())
		printProtections(a, o.GetNodes())
		if err := printOverview(a, o); err != nil {
			return err
		}
	}
	if len(s.Notes) > 0 {
		a.Infof("\nNotes:")
	}
	for _, text := range s.Notes {
		if i := slices.IndexFunc(s.overview.GetNotes(), func(n *skepv1.Problem) bool { return n.GetText() == text }); i >= 0 {
			text = withRemedies(s.overview.GetNotes()[i], text)
		}
		a.Infof("  - %s", strings.ReplaceAll(text, "\n", "\n    "))
	}
	if len(s.Problems) == 0 {
		a.Infof("\nNothing is wrong.")
		if s.overview == nil {
			a.Infof("This covers this node only: run `skep status` on a manager for the swarm.")
		}
		return nil
	}
	a.Infof("\nProblems:")
	details := s.overview.GetDetails()
	for _, p := range s.Problems {
		if i := slices.IndexFunc(details, func(d *skepv1.Problem) bool { return cmdutil.ErrorText(d.GetText()) == p }); i >= 0 {
			p = entry(details[i])
		}
		a.Infof("  - %s", strings.ReplaceAll(p, "\n", "\n    "))
	}
	return nil
}

// entry returns the lines of a problem: its sentence, its consequences, its origin and the next step.
func entry(p *skepv1.Problem) string {
	sentence, consequences := p.GetCause(), ""
	for _, c := range p.GetConsequences() {
		consequences += "\n  - " + strings.ReplaceAll(withRemedies(c, cmdutil.ErrorText(c.GetText())), "\n", "\n    ")
	}
	lines := withRemedies(p, cmdutil.ErrorText(sentence)) + cmdutil.Prefixed("\nas a result:", consequences) + origin(p)
	hasNextStep := len(p.GetRemedies()) > 0 || p.GetChange().GetRollbackTo() != 0
	namesCommand := strings.Contains(sentence, "`skep ") || strings.Contains(sentence, "`docker ") // a fixed hint
	if p.GetCommand() != "" && !hasNextStep && !namesCommand {
		lines += "\nnext step: run `" + p.GetCommand() + "`"
	}
	return lines
}

// withRemedies returns the summary of a problem with a line for each remedy, or text if it has none.
func withRemedies(p *skepv1.Problem, text string) string {
	if len(p.GetRemedies()) == 0 {
		return text
	}
	text = p.GetSummary()
	for _, r := range p.GetRemedies() {
		text += "\n  - " + r.GetText()
	}
	return text
}

// origin returns the lines that say when a problem began, and which change may have caused it.
func origin(p *skepv1.Problem) (lines string) {
	if p.GetSince() != nil {
		lines = "\nstarted " + cmdutil.Ago(p.GetSince().AsTime())
	}
	c := p.GetChange()
	if c == nil {
		return lines
	}
	message := c.GetMessage()
	if message != "" {
		message += ", in "
	}
	lines += fmt.Sprintf("\nlikely cause: %srevision %d of %s%s, %s: %s", message, c.GetRevision(), c.GetService(),
		cmdutil.Prefixed(" by ", model.CallerName(c.GetWho())), cmdutil.Ago(c.GetTime().AsTime()), phrase.Few(c.GetChanges()))
	if c.GetRollbackTo() != 0 {
		advice := rollback.Advice{Name: c.GetService(), Revision: c.GetRollbackTo(), Secrets: c.GetRollbackSecrets()}
		lines += "\nto undo it, run `" + advice.Command() + "`"
	}
	return lines
}

func printSwarm(a *cmdutil.App, s status, o *skepv1.OverviewResponse) {
	a.Infof("Swarm      %s, raft index %d", cmdutil.ShortID(o.GetClusterId()), o.GetRaftIndex())
	more := ""
	if s.Managers.Reachable < s.Managers.Total {
		more = " more"
	}
	switch {
	case s.Managers.Total == 0: // the leader has reported no quorum
	case !s.Managers.Held:
		a.Infof("Managers   %d of %d reachable; without %d, the swarm accepts no changes", s.Managers.Reachable, s.Managers.Total,
			s.Managers.Needed)
	case s.Managers.canLose() == 0:
		a.Infof("Managers   %d of %d reachable; if one%s fails, the swarm accepts no changes", s.Managers.Reachable, s.Managers.Total, more)
	default:
		a.Infof("Managers   %d of %d reachable; the swarm can lose %d%s and still accept changes", s.Managers.Reachable, s.Managers.Total,
			s.Managers.canLose(), more)
	}
}

// printLevel prints the swarm's feature level, and the managers that are not upgraded yet.
func printLevel(a *cmdutil.App, l *skepv1.LevelOverview) {
	switch {
	case l == nil:
	case len(l.GetWaitsFor()) == 0:
		a.Infof("Level      %d, supported by all managers", l.GetLevel())
	case l.GetLevel() < l.GetNewest():
		a.Infof("Level      %d; upgraded managers refuse deployments until these are upgraded to %d too: %s", l.GetLevel(), l.GetNewest(),
			strings.Join(l.GetWaitsFor(), ", "))
	default:
		a.Infof("Level      %d; these managers are not upgraded to %d: %s", l.GetLevel(), l.GetNewest(), strings.Join(l.GetWaitsFor(), ", "))
	}
}

// printProtections prints the container protections on all reporting nodes, and those that some hosts lack.
func printProtections(a *cmdutil.App, nodes []*skepv1.NodeOverview) {
	var reported []string
	without := map[string][]string{}
	for _, n := range nodes {
		reported = append(reported, n.GetProtectedBy()...)
		for _, name := range n.GetUnprotectedBy() {
			without[name] = append(without[name], n.GetHostname())
		}
	}
	if len(reported) == 0 {
		return
	}
	why := map[string]string{nodespec.ProtectionAppArmor: " (see skep check there)", nodespec.ProtectionCgroupNS: " (it needs cgroup v2)"}
	optional := []string{nodespec.ProtectionNoNewPrivileges, nodespec.ProtectionUserNS, nodespec.ProtectionSELinux} // off by default
	var by, missing []string
	for _, name := range nodespec.Protections() {
		switch {
		case len(without[name]) == 0 && slices.Contains(reported, name):
			by = append(by, name)
		case len(without[name]) > 0 && !slices.Contains(optional, name):
			missing = append(missing, "no "+name+" on "+phrase.Few(without[name])+why[name])
		}
	}
	text := "protected by " + strings.Join(by, ", ")
	if len(by) == 0 {
		text = "of some nodes lack protection"
	}
	for _, m := range missing {
		text += "; " + m
	}
	a.Infof("Containers %s", text)
}

func printOverview(a *cmdutil.App, o *skepv1.OverviewResponse) error {
	var rows [][]string
	for _, n := range o.GetNodes() {
		role := n.GetRole()
		switch {
		case n.GetLeader():
			role = "leader"
		case role == "manager" && n.GetReachability() != "reachable":
			role = "manager (" + cmp.Or(n.GetReachability(), "no vote") + ")"
		}
		rows = append(rows, []string{
			n.GetHostname(), role, n.GetState(), n.GetAvailability(), n.GetAddress(),
			strconv.FormatUint(uint64(n.GetRunningTasks()), 10), n.GetMessage(),
		})
	}
	a.Infof("")
	if err := a.Table([]string{"NODE", "ROLE", "STATE", "AVAILABILITY", "ADDRESS", "TASKS", ""}, rows); err != nil {
		return err
	}
	if len(o.GetServices()) == 0 {
		a.Infof("\nNo services. Run some with: skep deploy compose.yaml")
		return nil
	}
	rows = nil
	services, left := firstServices(o.GetServices())
	for _, v := range services {
		rows = append(rows, []string{
			v.GetName(), v.GetMode(), cmdutil.TaskCount(v), v.GetUpdateState(), v.GetReason(),
		})
	}
	a.Infof("")
	if err := a.Table([]string{"SERVICE", "MODE", "RUNNING", "UPDATE", "WHY"}, rows); err != nil {
		return err
	}
	if left > 0 {
		a.Infof("and %s, which skep ls shows", phrase.Plural(left, "more service"))
	}
	return nil
}

// maxServices bounds the services that one screen shows.
const maxServices = 50

// firstServices returns the services to show, those that lack tasks first where not all are
// shown, and how many others there are.
func firstServices(all []*skepv1.ServiceOverview) (shown []*skepv1.ServiceOverview, left int) {
	if len(all) <= maxServices {
		return all, 0
	}
	lacks := func(v *skepv1.ServiceOverview) int {
		if v.GetRunning() < v.GetDesired() || v.GetHealth() == health.Degraded || v.GetHealth() == health.Failed {
			return 0
		}
		return 1
	}
	all = slices.Clone(all)
	slices.SortStableFunc(all, func(a, b *skepv1.ServiceOverview) int { return lacks(a) - lacks(b) })
	return all[:maxServices], len(all) - maxServices
}
