package git

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

const (
	// treeStack has a copy, a volume without an entry, a copy with a volume in it, and a scratch directory.
	treeStack = `
services:
  app:
    image: IMAGE
    entrypoint: [sleep, "9999"]
    environment: {RELEASE: "%d"}
    stop_signal: SIGKILL
    volumes: ["./ro:/m/ro:ro", "./rw:/m/rw", "./www:/m/www", "./tmp:/m/tmp"]
    deploy: {update_config: {monitor: 100ms}, rollback_config: {monitor: 100ms}}
x-skep:
  files:
`
	// describeTree prints each path below /m with what a program finds there.
	describeTree = `'cd /m; for p in $(busybox find . -mindepth 1); do
		if [ -d $p ]; then what=directory; else what="$([ -x $p ] && echo executable) $(cat $p)"; fi
		echo "$p=$what $(busybox readlink $p)"; done'`
)

// view maps paths to what describeTree prints.
type view map[string]string

// randomProject is a project that changes at random.
type randomProject struct {
	*forge

	random  *rand.Rand
	entries map[string]string
	// data has the files that only the volumes have, and that must stay.
	data view
	// connect is the command that connects the repository.
	connect string
}

// TestBindMountsAreTheOracle compares what a task sees with what plain bind mounts of the deployed files show. SKEP_SEED
// selects the projects.
func TestBindMountsAreTheOracle(t *testing.T) {
	t.Parallel()
	seed, _ := strconv.ParseUint(os.Getenv("SKEP_SEED"), 10, 64)
	projects, releases := uint64(1), 3
	if harness.Full() {
		projects, releases = 8, 7
	}
	for i := range projects {
		t.Run(fmt.Sprint("seed", seed+i), func(t *testing.T) {
			p := &randomProject{
				forge: emptyForge(t, 1), random: rand.New(rand.NewPCG(seed+i, 0)), data: view{},
				entries: map[string]string{"./www": "copy", "./www/uploads": "volume", "./tmp": "scratch"},
			}
			url, credentials := p.ServeHTTPS(t)
			p.connect = "skep git add shop " + url + credentials
			p.run(t, releases)
		})
	}
}

func (p *randomProject) run(t *testing.T, releases int) {
	p.Sh(t, `echo ignored/ >.gitignore; mkdir -p rw/ignored www/uploads; echo development >rw/ignored/data
		for d in ro rw www tmp; do mkdir -p $d; echo first >$d/base; done`)
	p.data["./rw/ignored/data"] = "development"
	p.change(t, 20)
	before, said := p.release(t, 0)
	for n := 1; n < releases; n++ {
		p.write(t, n)
		p.change(t, 5)
		after, output := p.release(t, n)
		if n == releases-1 || p.random.IntN(3) == 0 {
			p.Sh(t, "skep rollback shop")
			p.compare(t, before, said+strings.Join(regexp.MustCompile(`.*after a rollback`).FindAllString(output, -1), "\n"))
			after, output = p.release(t, n+3*releases)
		}
		before, said = after, output
	}
}

// change edits the project n times.
func (p *randomProject) change(t *testing.T, n int) {
	pick := func(list ...string) string { return list[p.random.IntN(len(list))] }
	script := "umask 022\n"
	for range n {
		top, sub := pick("ro", "rw", "www", "tmp"), pick("", "/sub", "/sub/deep")
		file := fmt.Sprintf("./%s%s/%s.txt", top, sub, pick("a", "b", "c"))
		write := fmt.Sprintf("rm -f $f; echo %d >$f", p.random.Int())
		command := pick(write, write, write+"; chmod +x $f", "rm -f $f", "rm -f $f; touch $f", "mkdir -p $d/empty", "ln -sfr "+top+"/base $f")
		if p.entries[file] != "" { // a file with an entry must stay one
			command = write
		}
		script += fmt.Sprintf("d=%s f=%s; mkdir -p $d; %s\n", top+sub, file, command)
	}
	p.Sh(t, script)
}

// write lets the task write. Each write must either fail or last, except in the scratch directory.
func (p *randomProject) write(t *testing.T, n int) {
	p.Sh(t, "skep exec shop_app touch /m/tmp/discarded")
	for _, dir := range []string{"./www/uploads", "./www", "./ro", []string{"./rw", "./rw/state", "./rw/state"}[p.random.IntN(3)]} {
		file := fmt.Sprintf("%s/written%d", dir, n)
		if _, err := p.Try(t, fmt.Sprintf("skep exec shop_app sh -c 'busybox mkdir -p /m/%s && echo data >/m/%s'", dir, file)); err == nil {
			p.data[file] = "data"
		} else if dir == "./www/uploads" {
			t.Fatal("the volume is not writable")
		}
	}
}

// release deploys from the work tree, a fresh clone or git, and follows the first advice of a refusal. It returns what bind
// mounts show, and the warnings.
func (p *randomProject) release(t *testing.T, n int) (view, string) {
	for refusals := 0; ; refusals++ {
		text := fmt.Sprintf(treeStack, n)
		for _, name := range slices.Sorted(maps.Keys(p.entries)) {
			text += fmt.Sprintf("    %s: %s\n", name, p.entries[name])
		}
		p.Push(t, "Release", "compose.yaml", text)
		dir, command := p.Dir, "skep "+harness.DeployAndWait+" --name shop"
		if n%3 > 0 {
			dir = t.TempDir()
			p.Sh(t, "umask 022; git clone -q . "+dir)
		}
		if n%3 == 2 {
			command = "trap 'skep git rm shop' EXIT; " + p.connect
		}
		out, err := p.Try(t, "cd "+dir+"; "+command)
		if err == nil {
			mounts := fmt.Sprintf("-v %s/ro:/m/ro -v %[1]s/rw:/m/rw -v %[1]s/www:/m/www -v %[1]s/tmp:/m/tmp", dir)
			want := p.look(t, "docker run --rm --network none --entrypoint sh "+mounts+" "+testimage.V1)
			warnings := strings.Join(regexp.MustCompile(`(warning|note): .*`).FindAllString(out, -1), "\n")
			p.compare(t, want, warnings)
			return want, warnings
		}
		advice := regexp.MustCompile(`(?m)^ +(\S+): (copy|volume) +(\(together)?`).FindAllStringSubmatch(out, -1)
		if len(advice) == 0 || refusals > 0 {
			t.Fatal("the deployment fails without advice that works")
		}
		for i := 0; i == 0 || i < len(advice) && advice[i][3] != ""; i++ {
			p.entries[advice[i][1]] = advice[i][2]
		}
	}
}

func (p *randomProject) look(t *testing.T, shell string) view {
	seen := view{}
	for line := range strings.Lines(p.Sh(t, shell+" -c "+describeTree)) {
		if name, what, ok := strings.Cut(line, "="); ok {
			seen[name] = strings.TrimSpace(what)
		}
	}
	return seen
}

// compare checks that the task has its data, and otherwise sees what bind mounts show, unless a warning or an entry says why not.
func (p *randomProject) compare(t *testing.T, want view, warnings string) {
	got := p.look(t, "skep exec shop_app sh")
	for name, content := range p.data {
		if got[name] != content && !strings.HasPrefix(name, "./rw/ignored/") { // no task has written that
			t.Fatalf("%s has %q, but a task wrote %q", name, got[name], content)
		}
	}
	for _, name := range slices.Concat(slices.Collect(maps.Keys(got)), slices.Collect(maps.Keys(want))) {
		seen, exists := got[name]
		expected, shouldExist := want[name]
		named := func(text string) bool {
			return regexp.MustCompile(text + ".*" + regexp.QuoteMeta(name)).MatchString(warnings)
		}
		switch {
		case seen == expected && exists == shouldExist, p.data[name] != "", p.declared(name) == "volume":
		case strings.HasPrefix(name, "./rw/") && seen+expected == "directory": // git stores none, so a volume's are not compared
		case named("symbolic link") && exists && strings.HasPrefix(expected, seen+" "):
		case named("mount point") && seen == "" && !shouldExist:
		default:
			t.Fatalf("the task sees %s as %q (%t), but a bind mount shows %q (%t)", name, seen, exists, expected, shouldExist)
		}
	}
}

// declared returns the nearest entry at or above a path.
func (p *randomProject) declared(name string) string {
	for ; name != "." && p.entries[name] == ""; name = name[:strings.LastIndex(name, "/")] {
	}
	return p.entries[name]
}
