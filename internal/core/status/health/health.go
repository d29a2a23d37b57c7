package health

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

// The values of the health fields of a swarm, a node and a service.
const (
	Healthy  = "healthy"
	Idle     = "idle"     // nothing is meant to run now
	Complete = "complete" // all tasks succeeded, and none is restarted
	Changing = "changing" // starting or updating, without a failure
	Unknown  = "unknown"  // the leader has no current information
	Degraded = "degraded" // works, but has a problem
	Failed   = "failed"   // a job, or a service that runs once, did not succeed
	Down     = "down"
)

const (
	// Grace is how long a transient state may last before it is a problem.
	Grace = 10 * time.Second
	// stuckAfter is how long a task may make no progress while others serve.
	stuckAfter = 5 * time.Minute
)

// Input is what the model evaluates. Only State is required.
type Input struct {
	// State may be limited to a user's scope; the report then mentions nothing outside that scope.
	State *store.Snapshot
	// Members are the members of raft, and Voters those of them that have a vote.
	Members, Voters []*api.RaftMember
	Observed        *skepv1.Observations
	// Extra are problems supplied by the caller, because they depend on the requesting user.
	Extra []*skepv1.Problem
	// AllNames lists every affected object in a problem, instead of MaxNamed.
	AllNames bool
	// OmitOutput keeps the output of containers and builds out of the problems.
	OmitOutput bool
	// RevealsAdvice is set for a user who may read the stored variables: see variables.Reveal.
	RevealsAdvice bool
	// OmitNotes saves the time to find the notes.
	OmitNotes bool
}

// source finds the problems of some types.
type source = func(*evaluation) []*skepv1.Problem

// sources returns the functions that find problems. Problems of equal severity are listed in this order.
func sources() []source {
	return []source{
		reportOnly(managerProblems, nodeProblems, versionProblems, startFaultProblems, pathProblems, networkProblems, laggingProblems),
		lostVolumeProblems, serviceProblems, updateProblems, taskProblems, portModeProblems, addressProblems, moveProblems, stackRollbackProblems,
		reportOnly(cloneProblems),
		pinnedProblems, volumeProblems, bindProblems,
		reportOnly(secretProblems, machineProblems, rotationProblems),
		scheduleProblems,
		reportOnly(notifyProblems, followProblems),
		labelProblems,
		reportOnly(networkLabelProblems),
		portProblems, bindingProblems, ipv6Problems,
		reportOnly(unencryptedProblems, subnetProblems, distanceProblems, teamProblems),
		routeProblems,
		reportOnly(routerProblems, uiProblems),
		certificateProblems, scaleProblems,
		reportOnly(clusterVolumeProblems),
		transferProblems,
		reportOnly(backupProblems, wrongPathProblems),
		reportOnly(standbyProblems, deploymentProblems, mixedStackProblems, gitProblems, variableProblems, claimProblems),
		staleDirectoryProblems, dockerWriterProblems, regressionProblems, leftServiceProblems, migrationProblems,
	}
}

// reportOnly joins sources whose problems never degrade a service, so that Services skips them.
func reportOnly(list ...source) source {
	return func(e *evaluation) []*skepv1.Problem {
		if e.servicesOnly {
			return nil
		}
		return e.collect(list)
	}
}

func (e *evaluation) collect(list []source) (found []*skepv1.Problem) {
	for _, find := range list {
		found = append(found, find(e)...)
	}
	return found
}

// noteSources returns the functions that find conditions which may be intended.
func noteSources() []source {
	return []source{
		maintenanceNotes, deploymentNotes, volumeFindingNotes, bindNotes, anonymousNotes, backupRemarks, backupWaitNotes, inputNotes,
		setupNotes, leftoverNotes, undoneVariableNotes,
		addressNotes, endedBackupNotes, gitNotes, gitJobNotes, leftServiceNotes,
		keptStandbyNotes, skippedFileNotes, readOnlyCopyNotes, repairNotes, memoryNotes,
		standbyManagerNotes, exposureNotes, workerBackupNotes,
	}
}

// evaluation is one run of the model.
type evaluation struct {
	Input

	now          time.Time
	validUntil   time.Time
	servicesOnly bool // only the health of the services is wanted

	services []*service                // by name
	judged   map[*api.Service]*service // the same, by record
	labeled  map[string][]*service     // the same, by each of Skep's labels that they have
	stacks   []string                  // those of the services, sorted
	sites    []routes.Site
	volumes  volumes.Survey
	binds    []hostdirs.Finding
	specs    orch.DirtyCache

	gitRecords []*skepv1.GitRecord // those of the stacks

	volumeRecords  volumes.Reader
	places         *backups.Inventory // see inventory
	runningBackups []*skepv1.BackupStatus

	unreadyNodes []*api.Node // see unready

	nodeDown map[string]*skepv1.Problem // the problem of each node that is down, by node ID
	needs    map[*skepv1.Problem]string // the ID of the node whose loss would explain a problem
	advice   map[*skepv1.Problem]advice // how to find the remedies of a problem
}

func newEvaluation(in Input, now time.Time) *evaluation {
	return &evaluation{
		Input: in, now: now, nodeDown: map[string]*skepv1.Problem{}, needs: map[*skepv1.Problem]string{}, advice: map[*skepv1.Problem]advice{},
		volumeRecords: volumes.NewReader(in.State),
	}
}

// Evaluate reports the health of a swarm at a time.
func Evaluate(in Input, now time.Time) *skepv1.OverviewResponse {
	e := newEvaluation(in, now)
	e.read(slices.Collect(in.State.Services()))
	r := &skepv1.OverviewResponse{ClusterId: in.State.Cluster().GetId(), RaftIndex: in.State.Index(), Nodes: e.nodes(), Quorum: e.quorum()}
	r.Name = model.SwarmName(in.State.Cluster())
	for _, m := range in.Members {
		if m.GetStatus().GetLeader() {
			r.LeaderId = m.GetNodeId()
		}
	}
	r.Details = e.problems()
	if !in.OmitNotes {
		r.Notes = e.addRemedies(e.shorten(entitle(e.collect(noteSources()))))
	}
	e.degrade(r.GetDetails())
	r.Details = e.attachToNodes(e.addRemedies(e.shorten(r.GetDetails())))
	for _, p := range r.GetDetails() {
		e.blameMigrations(p)
		p.Cause, p.Change = cmp.Or(p.GetCause(), p.GetText()), e.changeBehind(p)
	}
	r.Details = e.attachToDeployments(r.GetDetails())
	for _, p := range r.GetDetails() {
		if !in.AllNames {
			p.Names = p.GetNames()[:min(len(p.GetNames()), MaxNamed)]
		}
		r.Problems = append(r.Problems, p.GetText())
	}
	for _, note := range r.GetNotes() {
		note.Names = note.GetNames()[:min(len(note.GetNames()), MaxNamed)]
	}
	r.Services = e.overviews()
	r.Health, r.Summary = summarize(r)
	r.ValidUntil = stamp(e.validUntil)
	return r
}

// Services reports the health of some services as Evaluate does, by name. It reads only what can affect them.
func Services(in Input, records []*api.Service, now time.Time) []*skepv1.ServiceOverview {
	e := newEvaluation(in, now)
	e.servicesOnly = true
	e.read(records)
	e.degrade(e.problems())
	return e.overviews()
}

// problems returns the problems, the most severe first.
func (e *evaluation) problems() []*skepv1.Problem {
	list := entitle(append(e.collect(sources()), e.Extra...))
	slices.SortStableFunc(list, func(a, b *skepv1.Problem) int { return cmp.Compare(a.GetSeverity(), b.GetSeverity()) })
	return list
}

func (e *evaluation) overviews() (list []*skepv1.ServiceOverview) {
	list = slices.Grow(list, len(e.services))
	for _, v := range e.services {
		list = append(list, v.ServiceOverview)
	}
	return list
}

// Notes describes the health of one service in sentences, the most important first.
func Notes(in Input, v *api.Service, now time.Time) []string {
	e := newEvaluation(in, now)
	s := e.service(v)
	// The remedies for its data come before the errors of its tasks, which may advise to start without it.
	return slices.Concat(e.explained(volumeProblemsOf(in.State, s.GetName())), s.notes(), e.failingNotes(v, ""), e.scaleNotes(s),
		e.taskNotes(s), e.serviceBindNotes(v.GetId()), transferNotes(in.State, s.GetName()), e.backupNotes(v), standbyNotes(in.State, v),
		e.explained(keptStandbys(in.State, s.GetName())), e.clusterVolumeNotes(v), e.pinnedNotes(v))
}

// degrade marks the services that have all their tasks but are named by a problem.
func (e *evaluation) degrade(problems []*skepv1.Problem) {
	named := map[string]*skepv1.Problem{}
	for _, p := range slices.Backward(problems) {
		if p.GetKind() == OfServices && p.GetSeverity() != Soon {
			for _, name := range p.GetNames() {
				named[name] = p
			}
		}
	}
	for _, v := range e.services {
		if p := named[v.GetName()]; p != nil && (v.GetHealth() == Healthy || v.GetHealth() == Changing) {
			v.Health, v.Reason = Degraded, strings.TrimPrefix(p.GetText(), "service "+v.GetName()+": ")
		}
	}
}

// lasted reports whether a state that began at since has lasted for d. If not, it limits validUntil to the time when
// it will have. A start time that is unknown, or in the future because of clock skew between leaders, gets no grace.
func (e *evaluation) lasted(since time.Time, d time.Duration) bool {
	end := since.Add(d)
	if since.IsZero() || since.After(e.now.Add(Grace)) || !end.After(e.now) {
		return true
	}
	e.validUntil = model.Earlier(e.validUntil, end)
	return false
}

func stamp(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}

func timeOf(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime()
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
