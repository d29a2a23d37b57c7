package faults

import (
	"errors"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// soakDatabase is the service that runs the shop's PostgreSQL.
const soakDatabase = "shop_db"

// startShop deploys examples/shop, and starts a client that places orders.
func (s *soak) startShop() {
	s.shop = newShopSwarm(s.t, s.Swarm)
	s.shop.start(s.t)
}

// releaseShop replaces the tasks of the shop's application and of its database.
func (s *soak) releaseShop() {
	s.update("shop_web", "--env-add", "RELEASE="+s.nextVersion("shop_web"))
	s.update(soakDatabase, "--force")
}

// checkShop runs when the swarm has healed from the round that began at a time. The shop must serve its last release
// and have every acknowledged order, and status must have reported each of its outages.
func (s *soak) checkShop(begin time.Time) {
	s.t.Helper()
	const inARow = 10
	healed := time.Now()
	s.await("the shop takes orders", func() error {
		requests := s.shop.client.finished(healed)
		if len(requests) < inARow {
			return errors.New("too few requests were answered")
		}
		for _, r := range requests[len(requests)-inARow:] {
			if want, released := s.versions["shop_web"]; r.err != nil || released && r.release != want {
				return harness.Unexpected(r.release, r.err)
			}
		}
		return nil
	})
	s.shop.wantOrdersStored(s.t)
	s.shop.client.wantOutagesReported(s.t, begin)
}
