package health

import (
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/storage/anonymous"
)

// anonymousNotes names the files that services have written to anonymous volumes, unless a user has dismissed them.
func anonymousNotes(e *evaluation) []*skepv1.Problem {
	return slices.DeleteFunc(e.anonymousFiles(), func(p *skepv1.Problem) bool { return p.GetCode() != problemcode.AnonymousVolume })
}

// wrongPathProblems reports the files that end with their tasks, while a protected volume is empty.
func wrongPathProblems(e *evaluation) []*skepv1.Problem {
	return slices.DeleteFunc(e.anonymousFiles(), func(p *skepv1.Problem) bool { return p.GetCode() != problemcode.BackupWrongPath })
}

func (e *evaluation) anonymousFiles() (list []*skepv1.Problem) {
	byService := map[string][]*skepv1.AnonymousVolume{}
	for n, report := range e.reports() {
		for _, v := range report.GetAnonymousVolumes() {
			if t := e.State.Task(v.GetTaskId()); t.GetNodeId() == n.GetId() && anonymous.Runs(t) && !v.GetKept() {
				byService[t.GetServiceId()] = append(byService[t.GetServiceId()], v)
			}
		}
	}
	for _, s := range e.services {
		if len(byService[s.GetId()]) == 0 {
			continue
		}
		for _, v := range anonymous.Written(byService[s.GetId()]) {
			if slices.Contains(anonymous.Dismissed(e.State, s.GetName()), v.GetPath()) {
				continue
			}
			p := &skepv1.Problem{
				Code: problemcode.AnonymousVolume, Kind: OfServices, Names: []string{s.GetName()}, Command: "skep volume dismiss " + s.GetName(),
			}
			text, advice := anonymous.Describe(s.GetName(), v)+", which its next task does not get", anonymous.Advice(s.GetName())
			switch why := anonymous.WrongPath(e.State, s.record, v); {
			case why != "":
				p.Code, p.Severity, text = problemcode.BackupWrongPath, Soon, text+", and "+why
			case v.GetPath() == anonymous.Layer:
				continue
			}
			if v.GetPath() != anonymous.Layer && anonymous.Keeps(s.record.GetSpec()) {
				advice, p.Command = "To keep the files, deploy its stack again, once all nodes run this version of Skep", ""
			}
			p.Text = text + ". " + advice
			list = append(list, p)
		}
	}
	return list
}
