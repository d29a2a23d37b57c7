package failover

import (
	"bufio"
	"context"
	"fmt"
	"os/exec"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// insertForever makes psql print a line for each acknowledged commit, until the first error.
const insertForever = `INSERT INTO commits VALUES (gen_random_uuid())
	RETURNING id, left(pg_walfile_name(pg_current_wal_lsn()), 8), (extract(epoch FROM now()) * 1e6)::bigint \watch 0.2`

// writeForever is a shell script that runs the statement $2 on the database $1, and reconnects.
const writeForever = `while true; do printf '%s\n' "$2" | psql "$1" -qAt -F ' ' -v ON_ERROR_STOP=1; sleep 1; done`

// A commit is a row that a server has acknowledged.
type commit struct {
	id                  string
	timeline            int // grows with each promotion
	began, acknowledged time.Time
}

// A writer inserts rows from inside a task.
type writer struct {
	mu  sync.Mutex
	log []commit
}

// startWriter writes from whichever container a service has on a node, until the test ends. It needs no other node.
func startWriter(t *testing.T, node harness.Node, service, database string) *writer {
	t.Helper()
	const script = `exec docker -H "$1" exec "$(docker -H "$1" ps -q --filter "name=$2.")" sh -c "$3" sh "$4" "$5"`
	w := &writer{}
	var running sync.WaitGroup
	running.Go(func() {
		for t.Context().Err() == nil {
			// The command fails whenever the container or its node is down.
			_ = w.record(t.Context(), "-c", script, "sh", "unix://"+node.Socket, service, writeForever, database, insertForever)
			time.Sleep(time.Second)
		}
	})
	t.Cleanup(running.Wait)
	return w
}

// record runs a shell, and logs the commits that it prints.
func (w *writer) record(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, "sh", args...)
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	for lines := bufio.NewScanner(out); lines.Scan(); {
		var micros int64
		c := commit{acknowledged: time.Now()}
		if _, err := fmt.Sscanf(lines.Text(), "%s %x %d", &c.id, &c.timeline, &micros); err == nil {
			c.began = time.UnixMicro(micros)
			w.mu.Lock()
			w.log = append(w.log, c)
			w.mu.Unlock()
		}
	}
	return cmd.Wait()
}

func (w *writer) commits() []commit {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.log)
}

func (w *writer) successes() []time.Time {
	var times []time.Time
	for _, c := range w.commits() {
		times = append(times, c.acknowledged)
	}
	return times
}
