package releases

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/status/notify"
)

// This file has the rules for stacks. They use only what a user sees: the output of commands, the history, the records
// of deployments, status, notifications, and what the containers run. They never ask the product whether a service
// works.

func (m *team) require(holds bool, format string, args ...any) {
	m.Helper()
	if !holds {
		m.Fatalf("%s\n\nnow: %+v\n\n%s", fmt.Sprintf(format, args...), m.observe().services, &m.transcript)
	}
}

// serviceView is the version that a service should run, and whether all its tasks run that, or have completed it.
type serviceView struct {
	version

	works bool
}

// observation is what a user sees between two commands.
type observation struct {
	services map[string]serviceView
	// record is that of the newest deployment, and notifications has the events by their keys.
	record        *skepv1.DeploymentSummary
	notifications map[string]notify.Finding
}

func (m *team) observe() observation {
	s, o := m.state.View(), observation{services: map[string]serviceView{}, notifications: map[string]notify.Finding{}}
	versionOf := func(spec *api.TaskSpec) version {
		return version{image: spec.GetContainer().GetImage(), password: m.password(spec), volume: volumeOf(spec)}
	}
	for service := range s.ServicesOfStack(stack) {
		v, ready, others := versionOf(service.GetSpec().GetTask()), uint64(0), 0
		for t := range s.TasksByService(service.GetId()) {
			switch state := t.GetStatus().GetState(); {
			case state != api.TaskState_RUNNING && state != api.TaskState_COMPLETE:
			case versionOf(t.GetSpec()) == v:
				ready++
			case state == api.TaskState_RUNNING:
				others++
			}
		}
		wanted := uint64(1)
		if mode := service.GetSpec().GetReplicated(); mode != nil {
			wanted = mode.GetReplicas()
		}
		isComplete := ready >= wanted && others == 0
		v.allows = allowListOf(service.GetSpec())
		o.services[model.NameOf(service)] = serviceView{v, isComplete && behaviour(v.image) == good}
	}
	if list := must(m.skep.ListDeployments(m.Context(), stack)).GetDeployments(); len(list) > 0 {
		o.record = list[0]
	}
	for _, f := range slices.Concat(notify.Deployments(s, time.Now()), notify.Events(s)) {
		for key := range f.Subjects {
			if !f.OfDeployment {
				o.notifications[key] = f
			}
		}
	}
	return o
}

// isWorking reports whether all services work, apart from the migration.
func (o observation) isWorking() bool {
	return o.services[web].works && o.services[worker].works && o.services[db].works
}

// revision is a line of `skep history`.
type revision interface {
	GetNumber() uint64
	GetCurrent() bool
	GetIncomplete() bool
	GetMessage() string
	GetWho() string
}

func (m *team) history(name string) map[uint64]revision {
	list := map[uint64]revision{}
	if name == stack {
		for _, r := range must(m.skep.StackHistory(m.Context(), name)).GetRevisions() {
			list[r.GetNumber()] = r
		}
		return list
	}
	for _, r := range must(m.skep.ServiceHistory(m.Context(), &skepv1.ListRevisionsRequest{ServiceId: name})).GetRevisions() {
		list[r.GetNumber()] = r
	}
	return list
}

// noteRevisions remembers what runs under the current revisions. Later changes can join a stack's newest one.
func (m *team) noteRevisions() {
	now := release{}
	for name, service := range m.observe().services {
		now[name] = service.version
	}
	for _, name := range append(slices.Collect(maps.Keys(now)), stack) {
		for number, r := range m.history(name) {
			if r.GetCurrent() {
				m.revisions[fmt.Sprint(name, " ", number)] = now
			}
		}
	}
}

// checkRecord checks that a command, its record and its notification agree. It returns the record, or nil if there is
// none.
func (m *team) checkRecord(kind string, before observation, err error) *skepv1.DeploymentSummary {
	now := m.observe()
	d := now.record
	if d.GetId() == before.record.GetId() {
		m.counts[kind+": no change"]++
		for name, service := range now.services {
			m.require(service.version == before.services[name].version, "%s has changed without a record", name)
		}
		return nil
	}
	state := deployments.StateName(d.GetState())
	m.counts[kind+": "+state]++
	m.require(!deployments.IsOpen(d) && (err == nil) == (d.GetState() == deployments.Deployed), "the command disagrees with %v", d)
	maps.DeleteFunc(now.notifications, func(key string, _ notify.Finding) bool { return before.notifications[key].Code != "" })
	if deployments.ChangedNothing(d) {
		return d
	}
	m.require(len(now.notifications) == 1, "the record has not exactly one notification: %+v", now.notifications)
	for _, f := range now.notifications {
		m.require(strings.Contains(f.Text, ": "+state+" after "), "the record says %q, and the notification %q", state, f.Text)
		for _, text := range []string{f.Text, m.output} {
			isComplete := strings.Contains(text, d.GetAdvice()) && strings.Contains(text, strings.Join(d.GetBroken(), ", "))
			m.require(isComplete && strings.Contains(text, "still broken") == (len(d.GetBroken()) > 0), "%q disagrees with %v", text, d)
		}
	}
	for _, name := range d.GetBroken() {
		m.require(!now.services[name].works, "%s works, but the record calls it broken", name)
	}
	return d
}

// checkDeployment checks that "deployed" means that the release runs, and "rolled back" that nothing of it is still
// broken.
func (m *team) checkDeployment(before observation, r release, d *skepv1.DeploymentSummary) {
	m.require(d != nil, "the deployment has no record")
	for name, service := range m.observe().services {
		switch d.GetState() {
		case deployments.Deployed:
			m.require(service == serviceView{r[name], true}, "deployed, but %s does not run %v", name, r[name])
		case deployments.RolledBack:
			m.require(service.works || service == before.services[name], "rolled back, but %s is broken", name)
		default:
		}
	}
}

var targetLine = regexp.MustCompile(`(?m)^(?:stack|service) \w+(?:,| already matches) revision (\d+)(?: \(.*(release-\d+)\))?`)

// checkRollback checks that the release which a successful rollback names is running, apart from what it says that it
// keeps.
func (m *team) checkRollback(scope string, revisions map[uint64]revision, d *skepv1.DeploymentSummary) {
	named := targetLine.FindStringSubmatch(m.output)
	m.require(named != nil, "the rollback names no target")
	m.require(d == nil || fmt.Sprint(d.GetRollback().GetRevision()) == named[1], "the record has another target: %v", d)
	then, r := m.revisions[scope+" "+named[1]], m.releases[named[2]]
	if revisions[must(strconv.ParseUint(named[1], 10, 64))].GetIncomplete() { // the history shows that it has only a part of its release
		r = nil
	}
	for name, service := range m.observe().services {
		isKept := slices.ContainsFunc(d.GetKept(), func(k *skepv1.KeptService) bool { return k.GetName() == name })
		if isKept {
			m.require(strings.Contains(m.output, "not rolled back"), "the command does not say that %s stays", name)
		}
		if isKept || scope != stack && scope != name || name == migrate && d == nil {
			continue
		}
		m.require(service.works || name == migrate, "the rollback has succeeded, but %s is broken", name)
		m.require(then == nil || then[name].image == service.image, "%s does not run %s of that revision", name, then[name].image)
		if r != nil && name != migrate { // earlier rollbacks may have kept a later migration
			m.require(r[name].image == service.image, "%s does not run %s of that release", name, r[name].image)
		}
		if then != nil && then[name].password != service.password {
			isNamed := strings.Contains(m.output, "keeps its value") || strings.Contains(m.output, "gets its earlier value")
			m.require(isNamed, "%s has another password than then, and the command does not say so", name)
		}
	}
}

func (m *team) service(name string) *api.Service {
	return m.state.View().Service(m.state.View().IDByName(model.Services, name))
}

func allowListOf(spec *api.ServiceSpec) string {
	return spec.GetAnnotations().GetLabels()[routes.AllowLabel]
}

// volumeOf returns the volume of a database as the file names it, or "".
func volumeOf(spec *api.TaskSpec) string {
	for _, mount := range spec.GetContainer().GetMounts() {
		if mount.GetTarget() == "/data" {
			return strings.TrimPrefix(mount.GetSource(), stack+"_")
		}
	}
	return ""
}

// checkProtection checks that no rollback since the last call has let more clients in, or has taken a database from a volume
// with which it has been ready, unless the user has consented.
func (m *team) checkProtection(hasConsent bool) {
	for _, name := range []string{web, db} {
		revisions := history.Of(m.state.View(), m.service(name).GetId())
		for i, r := range revisions {
			if r.Number <= m.checked[name] || !r.AsStack().IsRollback || hasConsent {
				continue
			}
			before := revisions[i+1].Spec
			isAsStrict := slices.Index(allowLists, allowListOf(r.Spec)) >= slices.Index(allowLists, allowListOf(before))
			m.require(isAsStrict, "revision %d of %s lets more clients in", r.Number, name)
			since, isKnown := m.served.Load(volumeOf(before.GetTask()))
			hasRun := isKnown && since.(time.Time).Before(r.At.AsTime())
			m.require(!hasRun || volumeOf(r.Spec.GetTask()) == volumeOf(before.GetTask()), "revision %d of %s hides its data", r.Number, name)
		}
		if len(revisions) > 0 {
			m.checked[name] = revisions[0].Number
		}
	}
}

// checkLastWorkingRelease checks that the history has the last deployment that succeeded, unless a rollback has left it.
// A later revision that has scaled or restarted its services with success may take its place.
func (m *team) checkLastWorkingRelease() {
	isListed := slices.ContainsFunc(slices.Collect(maps.Values(m.history(stack))), func(r revision) bool {
		hasScaledOrRestarted := r.GetMessage() == "" && r.GetWho() != history.AutomaticRollback && !r.GetIncomplete()
		return strings.HasSuffix(r.GetMessage(), m.worked) || hasScaledOrRestarted
	})
	listed, _ := m.run("history", stack)
	m.require(m.worked == "" || isListed, "the history has lost %s:\n%s", m.worked, listed)
}

var advisedRollback = regexp.MustCompile("`skep rollback ([^`]+)`")

// followAdvice checks that a broken stack works after two steps. Each runs the rollback that the last command has
// advised, or else those that status does, or else deploys a fix.
func (m *team) followAdvice() {
	for step := 1; !m.observe().isWorking(); step++ {
		m.require(step <= 2, "the stack is still broken after two steps of advice")
		advice := m.advice()
		fmt.Fprintf(&m.transcript, "\nstep %d of the advice: %q\n", step, advice)
		if len(advice) == 0 {
			m.counts["advice: deploy a fix"]++
			m.deployFix()
			continue
		}
		m.counts[fmt.Sprint("advice: roll back, step ", step)]++
		for _, args := range advice {
			_ = m.rollBack(strings.Fields(args)...)
		}
	}
}

// advice returns the arguments of the advised rollbacks.
func (m *team) advice() (list []string) {
	if _, failure, hasFailed := strings.Cut(m.output, "Error: "); hasFailed {
		if found := advisedRollback.FindStringSubmatch(failure); found != nil && !strings.Contains(found[1], "SERVICE") {
			return found[1:]
		}
	}
	byName := map[string]string{}
	for _, p := range must(m.skep.Overview(m.Context())).GetDetails() {
		fmt.Fprintln(&m.transcript, "status:", p.GetText())
		if c := p.GetChange(); c.GetRollbackTo() != 0 { // the likely cause
			byName[c.GetService()] = fmt.Sprintf("%s %d --secrets=%t", c.GetService(), c.GetRollbackTo(), c.GetRollbackSecrets())
		}
		if found := advisedRollback.FindStringSubmatch(p.GetText()); found != nil {
			for _, name := range p.GetNames() {
				args := strings.Replace(found[1], "SERVICE", name, 1)
				byName[strings.Fields(args)[0]] = args
			}
		}
	}
	if args := byName[stack]; args != "" {
		return []string{args}
	}
	return slices.Sorted(maps.Values(byName))
}
