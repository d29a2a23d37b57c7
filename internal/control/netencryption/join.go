package netencryption

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/encryptall"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/platform/pathtest"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// pathTestTime is how long the packets of a joining node may take to arrive.
	pathTestTime = 5 * time.Second
	nonceSize    = 16
)

// PrepareJoin implements skepv1.EncryptionServer.
func (s *Server) PrepareJoin(ctx context.Context, req *skepv1.PrepareJoinRequest) (*skepv1.PrepareJoinResponse, error) {
	if err := s.cfg.CheckToken(ctx, req.GetToken()); err != nil {
		return nil, wire.ToStatus(err)
	}
	addr, err := netip.ParseAddr(req.GetDataAddr())
	if err != nil { // the node leaves it to the source of its connections
		caller, _ := wire.Caller(ctx)
		addr = caller.IP()
	}
	resp := new(skepv1.PrepareJoinResponse)
	if req.GetTest() == nil {
		resp.Test, err = s.planTest(addr.Unmap())
	} else {
		err = s.testAndEncrypt(ctx, addr.Unmap(), req.GetTest())
	}
	return resp, wire.ToStatus(err)
}

// planTest returns the test that a node has to pass, or nil. It covers both ends of the range of ports.
func (s *Server) planTest(addr netip.Addr) (*skepv1.PathTest, error) {
	state := s.cfg.State.View()
	step, err := encryptall.BeforeJoin(state, addr)
	own := encryptall.AddrOf(state.Node(s.cfg.NodeID))
	if step == encryptall.Nothing || !encryptall.Crosses(own, addr) {
		return nil, err
	}
	test := &skepv1.PathTest{Addr: own.String(), Nonce: make([]byte, nonceSize)}
	rand.Read(test.Nonce)
	if free := encryptall.FreePorts(state); len(free) > 0 {
		test.Ports = slices.Compact([]uint32{free[0], free[len(free)-1]})
	}
	return test, nil
}

func (s *Server) testAndEncrypt(ctx context.Context, addr netip.Addr, test *skepv1.PathTest) error {
	if len(test.GetNonce()) != nonceSize || len(test.GetPorts()) > 2 {
		return model.Invalidf("the test of the path is not one that this swarm has asked for")
	}
	if err := s.turn.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.turn.Release(1)
	state := s.cfg.State.View()
	step, err := encryptall.BeforeJoin(state, addr)
	if step == encryptall.Nothing {
		return err
	}
	free := encryptall.FreePorts(state) // another join may have given one of the ports to a network
	ports := slices.DeleteFunc(slices.Clone(test.GetPorts()), func(port uint32) bool { return !slices.Contains(free, port) })
	testing, cancel := context.WithTimeout(ctx, pathTestTime)
	defer cancel()
	blocked, err := s.cfg.TestPath(pathtest.Test{Peer: addr, Ports: ports, Nonce: test.GetNonce()}, testing)
	leader := state.Node(s.cfg.NodeID)
	if err != nil {
		return model.Errorf(model.Conflict, "node %s cannot test the encrypted path to this node: %v. Keep UDP ports %s free there",
			model.NodeName(leader), err, netspec.WireGuardPorts())
	}
	if len(blocked) > 0 {
		text := fmt.Sprintf("overlay traffic that crosses a public address is encrypted, but no packet passes on UDP port %d "+
			"between this node (%s) and node %s (%s): allow UDP ports %s between the nodes, in the firewalls of the hosts "+
			"and of the provider, and join again", blocked[0], addr, model.NodeName(leader), encryptall.AddrOf(leader), netspec.WireGuardPorts())
		if step == encryptall.TestAndEncrypt {
			text += ". " + encryptall.OptOut
		}
		return model.Errorf(model.Precondition, "%s", text)
	}
	if step == encryptall.TestAndEncrypt {
		_, err = s.encrypt(ctx)
	}
	return err
}
