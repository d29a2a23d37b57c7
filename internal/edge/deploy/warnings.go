package deploy

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/warning"
)

// ErrNeedsConsent is the error of a deployment that would hide data, and that no user has accepted.
var ErrNeedsConsent = errors.New("the deployment would hide data, so nothing was changed")

// Warnings returns the warnings reported so far.
func (p *Deployment) Warnings() []warning.Warning { return p.warned }

// warn reports warnings, each text once.
func (p *Deployment) warn(code warning.Code, texts ...string) {
	for _, text := range texts {
		text = strings.TrimSpace(text)
		isMuted := slices.Contains(p.muted, text)
		if text = p.stack.Mask.Text(text); !isMuted && !slices.Contains(warning.Texts(p.warned), text) {
			p.warned = append(p.warned, warning.Warning{Code: code, Text: text})
			_, _ = fmt.Fprintln(p.o.Err, text) // a write error must not stop the deployment
		}
	}
}

// checkConsent fails with ErrNeedsConsent if a warning needs the user's consent, and does not get it.
func (p *Deployment) checkConsent() error {
	if p.o.Accept || p.o.DryRun || !slices.ContainsFunc(p.warned, p.needsConsent) {
		return nil
	}
	if p.o.AskConsent != nil {
		if yes, err := p.o.AskConsent(); yes || err != nil {
			return err
		}
	}
	return fmt.Errorf("stack %s: %w: if the warnings describe what you intend, deploy again with --accept", p.stack.Name, ErrNeedsConsent)
}

// needsConsent reports whether a warning stops the deployment. A user who has changed a mount only needs to read about it.
func (p *Deployment) needsConsent(w warning.Warning) bool {
	return w.Code == warning.VolumeBecomesCopy || p.o.Unattended && w.HidesData()
}
