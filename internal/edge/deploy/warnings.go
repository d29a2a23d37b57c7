package deploy

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/warning"
)

// ErrNeedsConsent is the error of a change that needs consent, and that no user has accepted.
var ErrNeedsConsent = errors.New("the change needs consent, so nothing was changed")

// Warnings returns the warnings reported so far.
func (p *Deployment) Warnings() []warning.Warning { return p.warned }

// warn reports warnings, each text once.
func (p *Deployment) warn(code warning.Code, texts ...string) {
	p.warnOf(warning.List(code, texts...)...)
}

// warnOf is warn for complete warnings.
func (p *Deployment) warnOf(list ...warning.Warning) {
	for _, w := range list {
		w.Text = strings.TrimSpace(w.Text)
		if p.o.Adopt != nil && w.Code == warning.SecondWriter { // its containers write there already
			w.Protected = false
		}
		if !slices.Contains(p.muted, w.Text) {
			w.Text = p.stack.Mask.Text(w.Text)
			p.addWarning(w)
		}
	}
}

// addWarning reports a warning as it is, unless it has been reported. One that needs consent is printed with the question.
func (p *Deployment) addWarning(w warning.Warning) {
	if slices.Contains(warning.Texts(p.warned), w.Text) {
		return
	}
	p.warned = append(p.warned, w)
	if !w.NeedsConsent() || p.o.DryRun {
		_, _ = fmt.Fprintln(p.o.Err, w.Text) // a write error must not stop the deployment
	}
}

// checkConsent prints the warnings that need consent, and fails with ErrNeedsConsent unless they get it.
func (p *Deployment) checkConsent() error {
	list := warning.Filter(p.warned, warning.Warning.NeedsConsent)
	if len(list) == 0 || p.o.DryRun {
		return nil
	}
	_, _ = fmt.Fprintln(p.o.Err, warning.Lines(list)) // as above
	if err := RequireConsent(p.o.Accept, p.o.AskConsent); err != nil {
		return fmt.Errorf("stack %s: %w", p.stack.Name, err)
	}
	return nil
}

// RequireConsent follows the warnings that need consent. It returns ErrNeedsConsent unless they are accepted, or the user
// agrees. ask is nil without a terminal.
func RequireConsent(isAccepted bool, ask func(question string) (bool, error)) error {
	if isAccepted {
		return nil
	}
	if ask != nil {
		if yes, err := ask("Continue anyway?"); yes || err != nil {
			return err
		}
	}
	return fmt.Errorf("%w: follow the advice above, or repeat the command with --accept", ErrNeedsConsent)
}
