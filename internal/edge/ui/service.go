package ui

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/load"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/redact"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
)

func servicePage(v *view) []section {
	s := v.serviceNamed(v.name())
	if s == nil {
		return v.notFound("service")
	}
	name, o := model.NameOf(s), v.healthOf(s)
	explained, _ := v.ui.cfg.Explain(v.s, s.GetId()) // the service exists
	head := summary{Status: cell{v.serviceBadge(o)}, Toolbar: v.serviceButtons(s)}
	head.Facts.add("Replicas", replicas(o)...)
	head.Facts.add("Image", imageSpan(imageOf(s)))
	if stack := stackname.FromLabel(s.GetSpec().GetAnnotations()); stack != "" {
		head.Facts.add("Stack", linkTo("stack", stack))
	}
	head.Facts.add("Routes", v.routeLinks(name)...)
	used := v.usageOf(load.Query{Service: s.GetId()})
	return slices.Concat(
		[]section{head.section(), v.problemsOf(ofServices(name)), notices("update", v.updateNotice(s)...)},
		in(mainColumn,
			v.runsCard(s), v.tasksCard(explained, used), v.healthCard(s), v.serviceCharts(name), v.revisionsCard(s), v.historyCard(explained)),
		in(sideColumn,
			v.autoscalingCard(s), v.notesCard(s, explained), card("settings-card", "Settings", v.settings(s).block("settings")),
			v.recentEvents(timeline.Query{Service: name})))
}

func (v *view) autoscalingCard(s *api.Service) section {
	p, scaled := autoscale.Of(s.GetSpec())
	if !scaled {
		return card("autoscaling-card", "")
	}
	var f facts
	f.add("Replicas", text(fmt.Sprintf("%d, between %d and %d", s.GetSpec().GetReplicated().GetReplicas(), p.Min, p.Max)))
	if p.CPUs > 0 {
		f.add("CPU target", text(cpuText(p.CPUs)+" per task"))
	}
	if p.Requests > 0 {
		f.add("Request target", text(fmt.Sprintf("%g in flight per task", p.Requests)))
	}
	var decision cell
	for _, note := range v.observed.GetScaling()[s.GetId()].GetNotes() {
		decision = append(decision, line(prose(capitalized(strings.TrimPrefix(note, autoscalingNote)))...))
	}
	f.add("Last decision", decision...)
	return card("autoscaling-card", "Autoscaling", f.block("autoscaling"))
}

const autoscalingNote = "autoscaling: "

// notesCard lists the notes of `skep explain` that no other part of the page has.
func (v *view) notesCard(s *api.Service, explained *skepv1.ExplainResponse) section {
	var notes []cell
	reason := v.healthOf(s).GetReason()
	for _, note := range explained.GetNotes() {
		repeated := stateOf(v.healthOf(s).GetHealth()) != Idle && reason != "" && strings.HasSuffix(note, reason)
		for _, prefix := range []string{"update ", "canaries: ", "it has a route: ", autoscalingNote} {
			repeated = repeated || strings.HasPrefix(note, prefix)
		}
		if !repeated && !slices.Contains(v.observed.GetScaling()[s.GetId()].GetNotes(), note) {
			notes = append(notes, prose(capitalized(strings.TrimSpace(note))))
		}
	}
	if len(notes) == 0 {
		return card("notes-card", "")
	}
	return card("notes-card", "Notes", block{ID: "notes", Template: "lines", Data: notes})
}

// settings returns the most commonly needed settings. Values of environment variables are not shown.
func (v *view) settings(s *api.Service) facts {
	if !v.readsValues() {
		s = redact.Settings(s)
	}
	task := s.GetSpec().GetTask()
	c := task.GetContainer()
	var f facts
	each := func(name string, list []span) {
		if len(list) > 0 {
			f.add(name, stacked(list)...)
		}
	}
	f.add("Mode", text(strings.ReplaceAll(v.healthOf(s).GetMode(), "-", " ")))
	if _, digest, pinned := strings.Cut(c.GetImage(), "@"); pinned {
		f.add("Digest", imageSpan(digest))
	}
	var command, networks, secrets, configs, mounts, variables, constraints, labels []span
	if words := slices.Concat(c.GetCommand(), c.GetArgs()); len(words) > 0 && v.readsValues() {
		command = []span{output(printable.Command(words...))}
	} else if len(words) > 0 {
		command = []span{dim(redact.Hidden)}
	}
	for _, n := range task.GetNetworks() {
		networks = append(networks, link(cmp.Or(v.s.Network(n.GetTarget()).GetSpec().GetAnnotations().GetName(), n.GetTarget()), "networks"))
	}
	for _, r := range c.GetSecrets() {
		secrets = append(secrets, link(r.GetSecretName(), "secrets"))
	}
	for _, r := range c.GetConfigs() {
		configs = append(configs, linkTo("config", r.GetConfigName()))
	}
	for _, m := range c.GetMounts() {
		mounts = append(mounts, text(cmp.Or(m.GetSource(), strings.ToLower(m.GetType().String()))+" at "+m.GetTarget()))
	}
	for _, variable := range c.GetEnv() {
		name, _, _ := strings.Cut(variable, "=")
		variables = append(variables, code(name))
	}
	for _, constraint := range task.GetPlacement().GetConstraints() {
		constraints = append(constraints, code(constraint))
	}
	all := s.GetSpec().GetAnnotations().GetLabels()
	for _, key := range slices.Sorted(maps.Keys(all)) {
		if !strings.HasPrefix(key, "com.docker.stack.") && !strings.HasPrefix(key, volumespec.BackupLabel+".") { // hooks may have passwords
			labels = append(labels, code(key+"="+all[key]))
		}
	}
	each("Command", command)
	each("Ports", publishedPorts(s))
	each("Networks", networks)
	each("Mounts", mounts)
	each("Secrets", secrets)
	each("Configs", configs)
	f.add("Environment", joined(", ", variables)...)
	f.add("Reservation", text(amounts(task.GetResources().GetReservations())))
	f.add("Limit", text(amounts(task.GetResources().GetLimits())))
	each("Constraints", constraints)
	each("Labels", labels)
	return f
}
