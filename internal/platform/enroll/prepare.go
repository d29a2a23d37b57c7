package enroll

import (
	"context"
	"net/netip"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/encryptall"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/platform/pathtest"
)

// prepareTimeout bounds the test of the path and the encryption of the networks, behind those of other joins.
const prepareTimeout = 90 * time.Second

// DataPath describes how a joining node exchanges overlay traffic.
type DataPath struct {
	// Addr is its data path address; empty for the source of its connections.
	Addr string
	// Encrypts is set if it supports netspec.WireGuardVXLAN.
	Encrypts bool
}

// prepare lets the leader test the path to this node and encrypt the networks, if the node's overlay traffic would
// cross a public address.
func prepare(ctx context.Context, conn grpc.ClientConnInterface, token string, path DataPath) error {
	client, req := skepv1.NewEncryptionClient(conn), &skepv1.PrepareJoinRequest{Token: token, DataAddr: path.Addr}
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	resp, err := client.PrepareJoin(call, req)
	if status.Code(err) == codes.Unimplemented { // the managers are Docker Engines
		return nil
	}
	if err != nil || resp.GetTest() == nil {
		return err
	}
	if !path.Encrypts {
		return model.Errorf(model.Precondition, "the overlay traffic of this node would cross a public address, and to encrypt it, "+
			"this host needs %s. %s", encryptall.HostNeeds, encryptall.OptOut)
	}
	req.Test = resp.GetTest()
	leader, err := netip.ParseAddr(req.GetTest().GetAddr())
	if err != nil {
		return wrap("test the encrypted path", err)
	}
	stop, err := pathtest.Test{Peer: leader, Ports: req.GetTest().GetPorts(), Nonce: req.GetTest().GetNonce()}.Answer(ctx)
	if err != nil {
		return model.Errorf(model.Conflict, "test the encrypted path: %v. Keep UDP ports %s free on this host", err, netspec.WireGuardPorts())
	}
	defer stop()
	call, cancel = context.WithTimeout(ctx, prepareTimeout)
	defer cancel()
	_, err = client.PrepareJoin(call, req)
	return err
}
