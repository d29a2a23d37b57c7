package enroll

import (
	"context"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// maxSkew is the clock difference from which certificate validity errors are attributed to clock skew.
// Certificates are backdated by an hour.
const maxSkew = 10 * time.Minute

// CheckClock returns an error with both times if the clocks of machine and the manager at addr differ by maxSkew or
// more. It is only a diagnostic: the response is not authenticated.
func CheckClock(ctx context.Context, machine wire.Machine, addr string) error {
	conn, err := wire.DialUnverified(machine.Network, addr)
	if err != nil {
		return nil // no response, so no time to compare
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	_, theirs, err := askRoot(ctx, conn)
	if err != nil {
		return nil
	}
	return apart(machine.Now(), theirs)
}

// apart returns an error if the local and the manager's time differ too much. theirs is zero if unknown.
func apart(ours, theirs time.Time) error {
	if theirs.IsZero() || ours.Sub(theirs).Abs() < maxSkew {
		return nil
	}
	return model.Errorf(model.Precondition, "this node's clock says %s, the manager's says %s: set the clock",
		ours.UTC().Format(time.DateTime), theirs.UTC().Format(time.DateTime))
}

// explain replaces a certificate or TLS error with a clock skew error if the clocks are too far apart.
func explain(err error, ours, theirs time.Time) error {
	if err == nil || !strings.Contains(err.Error(), "x509: ") && !strings.Contains(err.Error(), "tls: ") {
		return err
	}
	if clocks := apart(ours, theirs); clocks != nil {
		return clocks
	}
	return err
}
