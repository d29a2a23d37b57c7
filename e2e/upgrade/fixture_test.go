package upgrade

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// fixtures is the directory of the fixtures, relative to this package.
const fixtures = "../../internal/sim/upgrades/testdata"

// TestWriteFixture lets the program of a release fill a swarm, and stores the files of its manager as a fixture.
func TestWriteFixture(t *testing.T) {
	version, commit, ok := strings.Cut(os.Getenv("SKEP_FIXTURE"), "@")
	if !ok {
		t.Skip("writes a fixture: run make fixture")
	}
	s := newSwarm(t, harness.ProgramAt(t, commit), 1, 2)
	s.LoadImages(t)
	forge := harness.NewForge(t, &harness.Example{Swarm: s.Swarm, Dir: t.TempDir()}, s.NewExternalHost(t))
	url, credentials := forge.ServeHTTPS(t)
	forge.Push(t, "First release", "compose.yaml", wikiStack, "shop.yaml", shopStack, "site.conf", "a config", "password", "a secret")
	t.Setenv("REPOSITORY", url+credentials)
	t.Setenv("TARGET", t.TempDir())
	run := func(script string) {
		t.Helper()
		forge.Sh(t, withClient(s.old, fixtureFunctions+script))
	}

	level := s.levelOf(t, "m1")
	for _, step := range fixtureSteps {
		if level >= step.since {
			run(step.script)
		}
	}
	run(fixtureChoices[version])
	s.Dev(t, "kill", "w2", "--containers")
	run(lastFixtureStep)
	s.stop(t, "m1")

	dir, err := filepath.Abs(filepath.Join(fixtures, version))
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("FIXTURE", dir)
	t.Setenv("DATA_ROOT", filepath.Join(s.Node(t, "m1").Dir, "data"))
	run(packFixture)
}

// packFixture leaves out the node's containers and tasks, and the files that only reserve space.
const packFixture = `
mkdir -p "$FIXTURE"
cp state.backup backup.key "$FIXTURE"
tar --create --directory "$DATA_ROOT" --sort name --numeric-owner \
	--exclude swarm/worker --exclude swarm/raft/reserve --exclude '*.tmp' swarm audit | gzip -9n >"$FIXTURE/manager.tar.gz"`

// levelOf returns the feature level of a node's program.
func (s *swarm) levelOf(t *testing.T, node string) int {
	t.Helper()
	label := s.Docker(t, "m1", "node", "inspect", "--format", `{{or (index .Description.Engine.Labels "skep.level") 1}}`, node)
	level, err := strconv.Atoi(label)
	if err != nil {
		t.Fatal(err)
	}
	return level
}
