package manager

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/store"
)

// TestHeartbeatIsSettledOnce: five seconds that an older version stored are its default, and five
// seconds that a user chooses after that are five seconds.
func TestHeartbeatIsSettledOnce(t *testing.T) {
	run(t, 0, func(s *swarm) {
		choose := func() {
			s.update(func(tx *store.Tx) error {
				c := model.Clone(tx.Snapshot().Cluster())
				c.Spec.Dispatcher = &api.DispatcherConfig{HeartbeatPeriod: durationpb.New(dockerHeartbeat)}
				return tx.Update(c)
			})
		}
		want := func(what string, period time.Duration) {
			t.Helper()
			s.lead()
			time.Sleep(time.Second)
			if now := s.state.View().Cluster().GetSpec().GetDispatcher().GetHeartbeatPeriod().AsDuration(); now != period {
				t.Errorf("%s: %v, want %v", what, now, period)
			}
		}
		s.update(func(tx *store.Tx) error {
			r, _ := tx.Snapshot().OnlyOf(heartbeatKind)
			return tx.Remove(model.Resources, r.GetId())
		})
		choose()
		want("stored by an older version", nodespec.DefaultHeartbeat)
		choose()
		want("chosen", dockerHeartbeat)
	})
}
