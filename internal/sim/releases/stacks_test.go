package releases

import (
	"fmt"
	"maps"
	random "math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// This file has the commands of a team that deploys a stack with the CLI or from git. stackoracle_test.go has the
// rules.

const (
	stack, web, worker, migrate, db = "shop", "shop_web", "shop_worker", "shop_migrate", "shop_db"
	stepsPerStack                   = 8
)

// TestRandomStacks plays a quarter of -sequences, since each takes over a second.
func TestRandomStacks(t *testing.T) { sequences.Reduced(slow.Pick(4, 20)).Run(t, playStack) }

// TestFoundStacks repeats sequences that have shown a fault. They depend on the list of commands.
func TestFoundStacks(t *testing.T) {
	slow.Skip(t)
	playStack(t, 7, 28, map[string]int{}) // the last release that worked was lost with the revisions after it
	playStack(t, 7, 62, map[string]int{}) // a right password counted as wrong, because it came with a bad image

	playStack(t, 20270108, 66, map[string]int{})  // the verdict came before a later failure rolled the stack back
	playStack(t, 20270108, 159, map[string]int{}) // a return to the spec of the working release made that look incomplete
	playStack(t, 20270108, 524, map[string]int{}) // after a rollback that kept a secret, a restore hid the missing migration
}

func playStack(t *testing.T, seed, n uint64, counts map[string]int) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		m := &team{
			daemon: startDaemon(startSwarm(t)), random: random.New(random.NewPCG(seed, n)), counts: counts,
			file: filepath.Join(t.TempDir(), "compose.yaml"), releases: map[string]release{}, revisions: map[string]release{},
			checked: map[string]uint64{}, data: database{seen: map[string]bool{}},
		}
		m.play()
	})
}

// version is what a service runs.
type version struct {
	image, password string
	// allows is the allow-list of web's route, and volume is that of db.
	allows, volume string
}

func (v version) with(image, password string) version {
	v.image, v.password = image, password
	return v
}

// release has the versions of a stack's services, by name.
type release map[string]version

// team issues the commands of one sequence.
type team struct {
	*daemon

	random *random.Rand
	counts map[string]int
	// file is the compose file, and template its text with the names of services in place of their images.
	file, template string
	usesGit        bool
	// last is the release in the file, and releases has all, by their messages.
	last     release
	releases map[string]release
	// revisions has what ran while a revision was the current one, by the name of the stack or service and its number.
	revisions map[string]release
	// worked is the message of the last deployment that has succeeded.
	worked string
	// checked has the newest revision of each service that checkProtection has seen.
	checked map[string]uint64
	data    database
	// transcript has the commands so far with their output, and output that of the last one.
	transcript strings.Builder
	output     string
}

func oneOf[T any](m *team, from ...T) T { return from[m.random.IntN(len(from))] }

func (m *team) play() {
	m.setUp()
	m.deployFix()
	for range stepsPerStack {
		oneOf(m, m.deployGood, m.deployGood, m.deployBad, m.deployBad, m.deployBad, m.deployPassword, m.restart, m.scale,
			m.rollBackAny, m.rollBackAny, m.rollBackAny, m.deployMistakes, m.changeGuard, m.changeVolume, m.scaleAndRollBack, m.restore)()
		if m.random.IntN(2) == 0 {
			m.followAdvice()
		}
	}
	m.followAdvice()
}

// setUp chooses the stack's settings and whether it follows a branch.
func (m *team) setUp() {
	update := func() string {
		return oneOf(m, "", "", "order: start-first, ", "order: stop-first, ") +
			oneOf(m, "", "", "failure_action: rollback", "failure_action: pause")
	}
	const app = "environment: {PASSWORD: '${PASSWORD}'}, deploy: {labels: {skep.secret.env: PASSWORD"
	after := oneOf(m, "", "depends_on: {migrate: {condition: service_completed_successfully}}, ")
	m.template = fmt.Sprintf(`services:
  web: {image: 'shop_web', %s%s%s%s, skep.https: shop.example.com=80, skep.https.allow: ALLOWS}, replicas: 2, update_config: {%s}}}
  worker: {image: 'shop_worker', %s%s}, update_config: {%s}}}
  migrate: {image: 'shop_migrate', %s}, mode: replicated-job}}
  db: {image: 'shop_db', volumes: ['VOLUME:/data']}
volumes: {VOLUME: {}, uploads: {}}
`, after, oneOf(m, "", "volumes: ['uploads:/uploads'], "), app, oneOf(m, "", "", "", ", skep.rollback: stack"), update(),
		oneOf(m, "", after), app, update(), app)
	must(m.skep.EnableHTTPS(m.Context(), new(skepv1.EnableHTTPSRequest)))
	m.usesGit = m.random.IntN(3) > 0
	if m.usesGit {
		must(m.skep.PutGit(m.Context(), &skepv1.PutGitRequest{
			Source: &skepv1.GitSource{Stack: stack, Url: "https://git.example/shop"}, RollsBack: new(true), Protect: new(false),
		}))
		time.Sleep(10 * time.Second)
	}
	m.last = release{web: {allows: allowLists[0]}, db: {image: good + ":db", volume: "data"}}
	m.data.hasMigration = after != ""
	fmt.Fprintf(&m.transcript, "git: %t\n%s", m.usesGit, m.template)
}

// do runs a command, often with a change of leader in the meantime, and lets the swarm settle.
func (m *team) do(args ...string) (err error) {
	fmt.Fprintln(&m.transcript, "\n$ skep", strings.Join(args, " "))
	done := make(chan struct{})
	go func() {
		defer close(done)
		m.output, err = m.run(args...)
	}()
	if m.random.IntN(3) == 0 {
		after := time.Duration(m.random.IntN(40_000)) * time.Millisecond
		select {
		case <-done:
		case <-time.After(after):
			fmt.Fprintln(&m.transcript, "(a new leader after", after.String()+")")
			m.counts["change of leader"]++
			m.elect()
		}
	}
	<-done
	m.transcript.WriteString(m.output)
	time.Sleep(time.Minute)
	synctest.Wait()
	m.require(!m.livelock.Load(), "the controllers keep writing")
	m.require(m.service(web) != nil, "the stack has not been deployed")
	m.noteRevisions()
	m.checkProtection(slices.Contains(args, "--accept") && args[0] == "rollback")
	m.checkMigration()
	return err
}

// next returns the last release with new images of the application, and a right password.
func (m *team) next() release {
	r, password := maps.Clone(m.last), m.last[web].password
	if password == "" || strings.HasPrefix(password, wrong) {
		password = fmt.Sprint("right-password-", len(m.releases))
	}
	for _, name := range []string{web, worker, migrate} {
		r[name] = r[name].with(fmt.Sprint(good, ":", len(m.releases)), password)
	}
	if behaviour(r[db].image) != good {
		r[db] = r[db].with(good+":db", "")
	}
	return r
}

func (m *team) deployGood() { _ = m.deploy(m.next()) }

func (m *team) deployFix() { m.require(m.deploy(m.next()) == nil, "a good release has failed") }

func (m *team) deployBad() { m.deployBroken(m.next()) }

// deployBroken deploys a release with one or two bad images.
func (m *team) deployBroken(r release) {
	for _, name := range oneOf(m, []string{web}, []string{web}, []string{worker}, []string{migrate}, []string{db}, []string{web, worker}) {
		r[name] = r[name].with(fmt.Sprint(oneOf(m, missing, sick, crashes), ":", len(m.releases)), r[name].password)
	}
	_ = m.deploy(r)
}

// deployMistakes makes several in a row, sometimes more than the history has revisions.
func (m *team) deployMistakes() {
	m.counts["mistakes in a row"]++
	for range oneOf(m, 2, 2, 2, 3, 3, history.Kept+1) {
		oneOf(m, m.deployBad, m.deployBad, m.deployPassword)()
	}
	m.checkLastWorkingRelease()
}

// allowLists admit fewer and fewer clients.
var allowLists = []string{"10.0.0.0/8", "10.1.0.0/16", "10.1.1.0/24"}

func (m *team) changeGuard() {
	m.counts["guard"]++
	r := m.next()
	r[web] = version{image: r[web].image, password: r[web].password, allows: oneOf(m, allowLists...)}
	m.deployAndRegret(r)
}

// changeVolume moves the database to another volume, as an upgrade does. The data comes along.
func (m *team) changeVolume() {
	m.counts["volume"]++
	r := m.next()
	r[db] = version{image: r[db].image, volume: fmt.Sprint("data", len(m.releases))}
	m.deployAndRegret(r)
}

// deployAndRegret deploys a release that fails, or that a user rolls back.
func (m *team) deployAndRegret(r release) {
	if m.random.IntN(2) == 0 {
		m.deployBroken(r)
		return
	}
	_ = m.deploy(r)
	m.rollBackAny()
}

// deployPassword changes the secret variable, with or without the code.
func (m *team) deployPassword() {
	r, password := oneOf(m, m.next(), maps.Clone(m.last)), fmt.Sprint(oneOf(m, "right", wrong), "-password-", len(m.releases))
	for _, name := range []string{web, worker, migrate} {
		r[name] = r[name].with(r[name].image, password)
	}
	_ = m.deploy(r)
}

func (m *team) deploy(r release) error {
	if r[web].password != m.last[web].password {
		out, err := m.run("env", "set", stack, "PASSWORD="+r[web].password)
		m.require(err == nil, "skep env set: %s", out)
	}
	message := fmt.Sprintf("release-%d", len(m.releases))
	text := strings.NewReplacer("ALLOWS", r[web].allows, "VOLUME", r[db].volume).Replace(m.template)
	m.last, m.releases[message] = r, r
	for name, v := range r {
		text = strings.Replace(text, name, v.image, 1)
	}
	m.require(os.WriteFile(m.file, []byte(text), 0o600) == nil, "cannot write the compose file")
	args := []string{"deploy", "--wait", "--accept", "--name", stack, "--resolve-image", "never", "--message", message, m.file}
	if m.usesGit {
		args = append(args, fmt.Sprintf(`--commit={"id":"%040d","subject":%q}`, len(m.releases), message))
	}
	fmt.Fprintf(&m.transcript, "\n%s is %v", message, r)
	before := m.observe()
	err := m.do(args...)
	m.checkDeployment(before, r, m.checkRecord("deployment", before, err))
	changesNothing := true // such a deployment adds no revision
	for name, v := range r {
		changesNothing = changesNothing && before.services[name].version == v
	}
	if err == nil && !changesNothing {
		m.worked = message
	}
	return err
}

func (m *team) restart() {
	m.counts["restart"]++
	_ = m.do("restart", oneOf(m, web, web, worker, migrate, db))
}

func (m *team) scale() {
	m.counts["scale"]++
	_ = m.do("scale", fmt.Sprint(oneOf(m, web, worker), "=", 1+m.random.IntN(3)))
}

// scaleAndRollBack checks that a rollback without a number neither returns to a change of the replicas, nor undoes one.
func (m *team) scaleAndRollBack() {
	m.counts["scale and roll back"]++
	m.deployFix()
	earlier, want := m.last[web].image, uint32(3)
	if m.random.IntN(2) == 0 {
		_ = m.do("scale", web+"=0")
		m.deployFix()
		want = 2 // as in the file
	} else {
		m.deployFix()
		_ = m.do("scale", web+"=3")
	}
	m.require(m.rollBack(oneOf(m, stack, web)) == nil, "the rollback has failed")
	spec := m.service(web).GetSpec()
	m.require(spec.GetTask().GetContainer().GetImage() == earlier && model.Replicas(spec) == want, "want %d tasks of %s", want, earlier)
}

func (m *team) rollBackAny() {
	args := []string{oneOf(m, stack, stack, stack, web, web, worker, db)}
	if m.random.IntN(3) == 0 {
		args = append(args, fmt.Sprint(oneOf(m, slices.Sorted(maps.Keys(m.history(args[0])))...)))
	}
	if option := oneOf(m, "", "", "", "--secrets", "--jobs", "--accept"); option != "" && (option != "--jobs" || args[0] == stack) {
		args = append(args, option)
	}
	_ = m.rollBack(args...)
}

func (m *team) rollBack(args ...string) error {
	before, revisions := m.observe(), m.history(args[0])
	err := m.do(append([]string{"rollback"}, args...)...)
	record := m.checkRecord("rollback", before, err)
	if record != nil {
		m.worked = ""
	}
	if err == nil {
		m.checkRollback(args[0], revisions, record)
	}
	return err
}
