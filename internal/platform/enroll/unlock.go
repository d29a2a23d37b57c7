package enroll

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// AskKey requests the unlock key from the manager at addr, whose certificate must chain to root. The caller is a
// locked manager, which cannot use its own key and authenticates with credential instead.
func AskKey(ctx context.Context, machine wire.Machine, root *pki.Root, addr, nodeID string, credential []byte) ([]byte, error) {
	anonymous := &wire.Credentials{Machine: machine}
	anonymous.Set(&wire.Material{Root: root})
	conn, err := wire.Dial(anonymous, addr, pki.ManagerRole)
	if err != nil {
		return nil, err
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	resp, err := skepv1.NewUnlockClient(conn).Ask(call, &skepv1.AskUnlockRequest{NodeId: nodeID, Credential: credential})
	if err != nil {
		return nil, wire.FromStatus(err)
	}
	return resp.GetKey(), nil
}
