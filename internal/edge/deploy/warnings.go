package deploy

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/warning"
)

// ErrNeedsConsent is the error of a deployment that may hide data, and that no user has accepted.
var ErrNeedsConsent = errors.New("the deployment may hide data, so nothing was changed")

// Warnings returns the warnings reported so far.
func (p *Deployment) Warnings() []warning.Warning { return p.warned }

// warn reports warnings, each text once.
func (p *Deployment) warn(code warning.Code, texts ...string) {
	for _, text := range texts {
		if text = strings.TrimSpace(text); !slices.Contains(p.muted, text) {
			p.addWarning(code, p.stack.Mask.Text(text))
		}
	}
}

// addWarning reports a text as it is, unless it has been reported.
func (p *Deployment) addWarning(code warning.Code, text string) {
	if !slices.Contains(warning.Texts(p.warned), text) {
		p.warned = append(p.warned, warning.Warning{Code: code, Text: text})
		_, _ = fmt.Fprintln(p.o.Err, text) // a write error must not stop the deployment
	}
}

// checkConsent fails with ErrNeedsConsent if a warning needs the user's consent, and does not get it.
func (p *Deployment) checkConsent() error {
	question := p.consentQuestion()
	if p.o.Accept || p.o.DryRun || question == "" {
		return nil
	}
	if p.o.AskConsent != nil {
		if yes, err := p.o.AskConsent(question); yes || err != nil {
			return err
		}
	}
	return fmt.Errorf("stack %s: %w: if the warnings describe what you intend, deploy again with --accept", p.stack.Name, ErrNeedsConsent)
}

// consentQuestion returns what to ask the user, or "" if the warnings are only to be read.
func (p *Deployment) consentQuestion() string {
	has := func(code warning.Code) bool {
		return slices.ContainsFunc(p.warned, func(w warning.Warning) bool { return w.Code == code })
	}
	switch {
	case has(warning.VolumeBecomesCopy), has(warning.DataDiscarded), len(p.consents) > 0:
		return "Tasks will no longer see what they have written there. Deploy?"
	case has(warning.VariableReplaced):
		return "Services will get the stored values of these variables. Deploy?"
	case has(warning.InputsDiffer), p.o.Unattended && slices.ContainsFunc(p.warned, warning.Warning.HidesData):
		return "Deploy these files, and remember them?"
	}
	return ""
}
