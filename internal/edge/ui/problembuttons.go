package ui

import (
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/status/remedy"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// This file chooses the buttons of a problem, and keeps the commands that they replace out of its text.

// offer is what a user can do about a problem.
type offer struct {
	// step is the advised button or link. It is the zero value if there is none.
	step   span
	others toolbar
	// lines explain the buttons.
	lines     []cell
	shortcuts shortcuts
}

// add offers a button or a link in place of a command, which may be "".
func (o *offer) add(s span, command string) {
	o.others = append(o.others, s)
	o.shortcuts.add(s, command)
}

// advise is add for the advised step, unless there is one already.
func (o *offer) advise(s span, command string) {
	if o.step.Kind != "" {
		o.add(s, command)
		return
	}
	o.step = s
	o.shortcuts.add(s, command)
}

// shortcuts has the labels of buttons, by the first words of the commands that they replace.
type shortcuts map[string]string

func (sc shortcuts) add(s span, command string) {
	switch {
	case command == "":
	case s.Button != nil:
		sc[command] = s.Button.Label
	default:
		sc[command] = s.Text
	}
}

// labelOf returns the label of the button for a command, or "".
func (sc shortcuts) labelOf(command string) string {
	for beginning, label := range sc {
		if strings.HasPrefix(command+" ", beginning+" ") {
			return label
		}
	}
	return ""
}

// quotedCommand matches a command in a sentence, with the verb that introduces it.
var quotedCommand = regexp.MustCompile("(\\b[Rr]un )?`(skep [^`]*)`")

// apply names the buttons in a sentence, in place of their commands.
func (sc shortcuts) apply(sentence string) string {
	verbs := map[string]string{"run ": "select ", "Run ": "Select "}
	return quotedCommand.ReplaceAllStringFunc(sentence, func(quote string) string {
		parts := quotedCommand.FindStringSubmatch(quote)
		if label := sc.labelOf(parts[2]); label != "" {
			return verbs[parts[1]] + "“" + label + "”"
		}
		return quote
	})
}

// commandOf returns the first words of the command that the next step for a stack replaces, or "".
func commandOf(step span) string {
	if step.Button == nil {
		return ""
	}
	return map[string]string{
		"back": "skep rollback", "stackback": "skep rollback", "variables": "skep env rollback", "accept": "skep git sync --accept",
		"removeleft": "skep rm --service", "stopjob": "skep rm --service",
	}[step.Button.Action]
}

// offerFor returns the buttons of a problem. c and offered are as for view.problem and offerRestore.
func (v *view) offerFor(p *skepv1.Problem, c *skepv1.ProblemChange, offered map[string]bool) *offer {
	o := &offer{shortcuts: shortcuts{}}
	stack, id := v.deploymentOf(p)
	switch {
	case p.GetCode() == problemcode.GitServiceLeft:
		choices := v.leftButtons(p)
		o.advise(choices[0], commandOf(choices[0]))
		o.add(choices[1], "skep git dismiss")
	case stack != "":
		v.offerDeployment(o, p, stack, id)
	default:
		v.offerService(o, p, c)
	}
	if nodes := v.nodesOf(p); len(nodes) == 1 && v.page.ID != "node" {
		o.add(linkButton("View node", v.nodeLink(nodes[0].GetId(), "").Href), "skep explain "+model.NodeName(nodes[0]))
	}
	for _, part := range append([]*skepv1.Problem{p}, p.GetConsequences()...) {
		for i, r := range part.GetRemedies() {
			if remedy.Ends(r, skepv1.RemedyStep_RESTORE) {
				v.offerRestore(o, r, i == 0, offered)
			}
		}
	}
	return o
}

// offerDeployment adds the next step for a stack, and the link to the deployment that a problem is about.
func (v *view) offerDeployment(o *offer, p *skepv1.Problem, stack, id string) {
	if step, exists := v.situationOf(stack).nextStep(); exists {
		if step.Button != nil { // a link has no ID to make unique
			step = step.as(step.Button.Label, p.GetCode())
		}
		o.advise(step, commandOf(step))
	}
	if deployments.SummaryOf(v.s, stack, id) != nil && !v.isPageOf(id) {
		o.add(linkButton("View deployment", deploymentAddress(stack, id)), "skep deployments")
	}
	if p.GetCode() == problemcode.ReleaseUnstable {
		name := stack
		if len(p.GetNames()) == 1 {
			name = p.GetNames()[0]
		}
		o.add(linkButton("Logs", address("logs", "name", name)), "")
	}
}

// offerService adds the rollback of a change, which may be nil, and the buttons for the problem of a single service.
func (v *view) offerService(o *offer, p *skepv1.Problem, c *skepv1.ProblemChange) {
	if main := v.main; main.Button != nil && main.Button.Action == "stackback" {
		o.shortcuts.add(main, commandOf(main))
	} else if c.GetRollbackTo() != 0 {
		back := v.advisedButton("service", adviceOf(c))
		o.advise(back.as(back.Button.Label, "problem"), commandOf(back))
	}
	if len(p.GetNames()) != 1 || p.GetKind() != health.OfServices || v.serviceNamed(p.GetNames()[0]) == nil {
		return
	}
	name := p.GetNames()[0]
	if p.GetCode() == problemcode.MigrationMissing && p.GetCommand() == "skep restart "+name {
		o.advise(v.button("restart", "service", name).as("Restart "+name, "problem"), p.GetCommand())
	}
	if v.page.ID != "service" {
		o.add(linkButton("View service", address("service", "name", name)), "skep explain "+name)
		o.add(linkButton("Logs", address("logs", "name", name)), "skep logs "+name)
	}
}

// offerRestore adds the backup that a remedy restores, and a button for its first command if the web UI has that.
// isBest is set for the remedy that keeps the most data. offered holds the slots and nodes that have been offered
// already.
func (v *view) offerRestore(o *offer, r *skepv1.Remedy, isBest bool, offered map[string]bool) {
	source := r.GetSteps()[len(r.GetSteps())-1].GetSlot()
	record, slot := transfers.Record(v.s, source), volumes.SlotName(source)
	if record == nil || offered[slot] {
		return
	}
	files, _ := backups.LastKnown(v.s, record)
	good := files.GetGood()
	if good == nil {
		return
	}
	offered[slot] = true
	o.lines = append(o.lines, cell{
		text("Latest backup of "), link(volumeName(record), address("volume", "name", slot)), text(": "),
		whenStamp(good.GetStartedAt()), text(" ("), ago(good.GetStartedAt().AsTime()), text(")"),
	})
	add := o.add
	if isBest {
		add = o.advise
	}
	next := r.GetSteps()[slices.IndexFunc(r.GetSteps(), func(st *skepv1.RemedyStep) bool { return st.GetCommand() != "" })]
	switch n := v.s.Node(next.GetNodeId()); {
	case next.GetAction() == skepv1.RemedyStep_RESTORE:
		add(v.button("restore", "volume", slot).as("Restore "+volumeName(record), "problem"), next.GetCommand())
	case next.GetAction() == skepv1.RemedyStep_REMOVE_NODE && n != nil && n.GetRole() == api.NodeRole_WORKER && !offered[n.GetId()]:
		offered[n.GetId()] = true
		add(v.button("removenode", "node", n.GetId()).as("Remove "+model.NodeName(n), "problem"), next.GetCommand())
	}
}

// toolbarOf returns the buttons of a problem, with the advised step first. A page that has a main button highlights no
// other, and does not repeat it.
func (v *view) toolbarOf(p *skepv1.Problem, o *offer) toolbar {
	others := v.besideMain(o.others)
	switch {
	case o.step.Kind == "":
		return others
	case v.main.Kind == "":
		return append(toolbar{o.step.highlighted()}, others...)
	case p.GetCode() == problemcode.GitServiceLeft: // its choices belong together
		return append(toolbar{o.step}, others...)
	}
	return append(v.besideMain(toolbar{o.step}), others...)
}
