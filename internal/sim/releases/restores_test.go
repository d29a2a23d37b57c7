package releases

import (
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/reruns"
	"github.com/skep-dev/skep/internal/core/store"
)

// database is what the data of the stack has, which Skep cannot see.
type database struct {
	// hasMigration is set if web waits for the job migrate. Otherwise that is an ordinary job.
	hasMigration bool
	// schema is the newest release whose migration has run on the data.
	schema int
	// seen has the IDs of the migration's tasks that have completed.
	seen    map[string]bool
	backups []backup
}

type backup struct {
	at     time.Time
	schema int
}

// releaseNumber returns the release of an image of the application.
func releaseNumber(image string) int {
	_, tag, _ := strings.Cut(image, ":")
	return must(strconv.Atoi(tag))
}

// restore gives the database one of its backups. It plays the last step of the transfer, since the nodes have no data.
func (m *team) restore() {
	m.counts["restore"]++
	b := oneOf(m, m.data.backups...)
	fmt.Fprintf(&m.transcript, "\n(a restore of the data from %s, with the schema %d)\n", b.at.Format(time.TimeOnly), b.schema)
	m.write(func(tx *store.Tx) error {
		transfer := &skepv1.VolumeTransfer{Id: rand.Text(), Slots: []*skepv1.Slot{{Service: db, Slot: 1}}}
		return reruns.NoteTransfer(tx, rand.Reader, transfer, b.at)
	})
	m.data.schema = b.schema
	time.Sleep(time.Second)
	m.checkMigration()
	if m.random.IntN(2) == 0 && m.deploy(maps.Clone(m.last)) == nil {
		m.require(!m.lacksMigration(), "the same files have not run their migration again")
	}
}

func (m *team) lacksMigration() bool {
	code := m.observe().services[web]
	return m.data.hasMigration && code.works && releaseNumber(code.image) > m.data.schema
}

// checkMigration notes the migrations that have run, and makes a backup. It checks that status names the migration
// while code runs on data that lacks it.
func (m *team) checkMigration() {
	for t := range m.state.View().TasksByService(m.service(migrate).GetId()) {
		if t.GetStatus().GetState() == api.TaskState_COMPLETE && !m.data.seen[t.GetId()] {
			m.data.seen[t.GetId()] = true
			m.data.schema = max(m.data.schema, releaseNumber(t.GetSpec().GetContainer().GetImage()))
		}
	}
	m.data.backups = append(m.data.backups, backup{time.Now(), m.data.schema})
	if !m.lacksMigration() {
		return
	}
	m.counts["code without its migration"]++
	hasFailed := !m.observe().services[migrate].works // which is a problem of its own
	isReported := slices.ContainsFunc(must(m.skep.Overview(m.Context())).GetDetails(), func(p *skepv1.Problem) bool {
		return slices.Contains(p.GetNames(), migrate) && (p.GetCode() == problemcode.MigrationMissing || hasFailed)
	})
	m.require(isReported, "web runs on the schema %d, and status does not say so", m.data.schema)
}
