package security

import (
	"crypto/x509"
	"errors"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

const credentialsPage = "docs/operate/credentials.md"

// theft is a swarm with every kind of credential, and a thief who has the disk of its manager m3.
type theft struct {
	*harness.Forge

	t *testing.T
	// asThief is the beginning of a command that is sent to the daemon on that disk.
	asThief string
}

// TestStolenManager follows the manual after a theft, and then tries the credentials from a copy of the stolen disk.
func TestStolenManager(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := harness.NewSwarm(t, 4, 0)
	s.LoadImages(t)
	host := s.NewExternalHost(t)
	f := &theft{Forge: harness.NewForge(t, &harness.Example{Swarm: s, Dir: t.TempDir()}, host), t: t}
	f.asThief = "skep -H unix://" + s.Node(t, "m3").Socket
	oldRoot := f.setUp()
	f.stealDisk()

	traffic := harness.NewTraffic(host.NetNS, []harness.Node{s.Node(t, "m1"), s.Node(t, "m2")}, 8080)
	f.Want(t, f.Commands(t, credentialsPage, "1. Lock the thief out"), credentialsPage)
	traffic.Start(1)
	const tasks = "docker service ps -q --filter desired-state=running shop_web"
	before := f.Sh(t, tasks)
	status := f.Want(t, "skep status", "removed manager m3 knew", "the unlock key", "recovery keys (offsite)", "the user CA", "the local HTTPS root",
		"HTTPS keys (shop.test)", "ACME account", "git credentials (shop)", "SSO client secrets (corp)", "notification URLs and keys (ops)",
		"registry logins", "secrets (api_key, s3_keys, shop_web.env.DB_PASSWORD)")
	if strings.Contains(status, "node CA") {
		t.Error("status lists the node CA, which has been replaced")
	}
	f.WantFailure(t, "skep volume target move offsite "+f.ServerDir+"/backups-2 --key recovery-1.key", "has that recovery key already")
	f.Sh(t, f.Commands(t, credentialsPage, "2. Move the backups"))
	oldBackups := f.Sh(t, "cd "+f.ServerDir+"; find backups-1 -type f -path '*/snapshots/*' | sort")
	f.Sh(t, "mv alice.dockercontext stolen.dockercontext")
	f.Sh(t, f.Commands(t, credentialsPage, "3. Replace the swarm's other keys"))
	f.Token.Store(new("new-token"))
	f.Sh(t, f.Commands(t, credentialsPage, "4. Replace the credentials for other services"))
	if after := f.Sh(t, tasks); after != before {
		t.Error("a task was replaced before the last step")
	}
	if out := f.Sh(t, f.Commands(t, credentialsPage, "5. Replace the secrets of applications")); strings.Contains(out, "removed manager") {
		t.Error("status still has the note")
	}
	if traffic.Stop(); traffic.Total().Lost > 0 || traffic.Total().Sent == 0 {
		t.Errorf("requests: %+v\n%s", traffic.Total(), strings.Join(traffic.Failures(), "\n"))
	}
	t.Logf("requests: %+v", traffic.Total())

	if now := f.Sh(t, "cd "+f.ServerDir+"; find backups-1 -type f -path '*/snapshots/*' | sort"); now != oldBackups {
		t.Error("the old location has got a backup")
	}
	f.tryCertificates(oldRoot)
	f.tryJoining()
	f.tryBackups()
	f.removeMember()
}

// setUp gives the swarm its credentials, and writes the files with their replacements. It returns the local root.
func (f *theft) setUp() *x509.CertPool {
	t := f.t
	root := f.EnableHTTPS(t, "m1")
	url, gitFlags := f.ServeHTTPS(t)
	provider := f.Host.NewProvider(t, filepath.Join(f.ServerDir, "provider.pem"))
	hooks := f.Listen(t, func(http.ResponseWriter, *http.Request) {})
	hooks.Start()
	registry := f.serveRegistry()
	f.Replacer = strings.NewReplacer("server3", "m3", "s3:https://s3.example/bucket-2", f.ServerDir+"/backups-2",
		"https://hooks.example", hooks.URL, "registry.example", registry)
	f.Push(t, "first", "compose.yaml", `
services:
  web:
    image: IMAGE
    command: [serve]
    environment: [DB_PASSWORD]
    ports: ["8080:80"]
    volumes: [{type: volume, source: data, target: /data, read_only: true}]
    deploy:
      replicas: 2
      placement: {constraints: [node.hostname!=m3]}
      update_config: {order: start-first, monitor: 1s}
      labels: {skep.https: shop.test=80, skep.secret.env: DB_PASSWORD}
volumes: {data: {}}
`)
	f.Sh(t, `mkdir `+f.ServerDir+`/backups-{1,2}
		echo old-1 | skep secret create s3_keys; echo old-2 | skep secret create api_key; echo old-3 >secret.txt
		skep env set shop DB_PASSWORD=old-password
		skep https grant shop.test --stack shop
		skep git add shop `+url+gitFlags+`
		skep sso add corp --client-id skep --client-secret-file secret.txt --issuer `+provider.Issuer+` --ca-file `+f.ServerDir+`/provider.pem
		skep notify add ops `+hooks.URL+`/old-secret --format slack
		echo old-4 | skep registry login `+registry+` -u deploy --password-stdin
		skep user add alice --role admin --manager `+f.Node(t, "m1").Addr+`
		skep lock on --yes; skep --json lock key | grep -o 'SWMKEY[^"]*' >unlock.key
		skep volume target add offsite `+f.ServerDir+`/backups-1 -o recovery-1.key --all; skep backup now --all
		echo new-1 >s3.env; echo new-2 >api_key.txt; echo new-3 >secret.txt; echo new-4 >password.txt; echo new-token >token.txt`)
	return root
}

// serveRegistry returns the address of a registry on the loopback interface of m1, which accepts any login.
func (f *theft) serveRegistry() string {
	server := f.Listen(f.t, func(http.ResponseWriter, *http.Request) {})
	l, err := harness.ListenIn(f.t.Context(), f.Node(f.t, "m1").PID, "127.0.0.1:0")
	err = errors.Join(err, server.Listener.Close())
	if err != nil {
		f.t.Fatal(err)
	}
	server.Listener = l
	server.Start()
	return l.Addr().String()
}

// asUser returns the beginning of a command that is sent with a user's file, from outside the swarm.
func (f *theft) asUser(name string) string {
	return "nsenter --net=" + f.Host.NetNS + " env -u DOCKER_HOST -u SKEP_HOST NO_PROXY='*' skep -H " + name + ".dockercontext"
}

// await repeats a script until it succeeds.
func (f *theft) await(script string) {
	f.t.Helper()
	harness.Eventually(f.t, time.Minute, script, func() error {
		_, err := f.Try(f.t, script)
		return err
	})
}

// stealDisk copies the disk of m3, starts a swarm from it without a network, and has that issue credentials.
func (f *theft) stealDisk() {
	t := f.t
	f.Dev(t, "cut", "m3")
	f.Dev(t, "kill", "m3")
	f.Sh(t, "cp -a "+f.Node(t, "m3").Dir+"/data/swarm stolen-disk")
	f.Dev(t, "start", "m3")
	f.await(f.asThief + " unlock <unlock.key")
	f.await(f.asThief + " nodes recover-quorum --yes")
	f.await(f.asThief + " token manager | grep -o 'SWMTKN[^ ]*' >manager.token")
	f.Sh(t, f.asThief+" token worker | grep -o 'SWMTKN[^ ]*' >worker.token\n"+
		f.asThief+" user add thief --role admin --manager "+f.Node(t, "m1").Addr+"\n"+
		f.asThief+" nodes leave --force --yes")
	f.await(`[ "$(docker swarm join-token -q manager)" = "$(cat manager.token)" ]`) // the thief has the real one
	f.await(f.asUser("alice") + " whoami")
	f.WantFailure(t, f.asUser("alice")+" user ca --rotate", "nothing was changed", "SSH")
}

func (f *theft) tryCertificates(oldRoot *x509.CertPool) {
	t := f.t
	f.await(f.asUser("alice") + " whoami")
	for user, isValid := range map[string]bool{"alice": true, "stolen": false, "thief": false} { // a thief does not verify the server
		_, err := f.Try(t, "mkdir "+user+"; tar -xf "+user+".dockercontext -C "+user+"; cd "+user+"/tls/docker\n"+
			"nsenter --net="+f.Host.NetNS+" curl -fsSk --noproxy '*' --cert cert.pem --key key.pem "+
			"https://"+f.Node(t, "m1").Addr+":2376/nodes >/dev/null")
		if (err == nil) != isValid {
			t.Errorf("the certificate %s: %v", user, err)
		}
	}
	newRoot := x509.NewCertPool()
	newRoot.AppendCertsFromPEM([]byte(f.Sh(t, "skep https root")))
	get := func(roots *x509.CertPool) error {
		client := http.Client{Transport: harness.RouterTransport(f.Host.NetNS, roots, func() string { return f.Node(t, "m1").Addr })}
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://shop.test/", nil)
		resp, err := client.Do(req)
		if err != nil {
			return err
		}
		return resp.Body.Close()
	}
	if withOld, withNew := get(oldRoot), get(newRoot); withOld == nil || withNew != nil {
		t.Errorf("HTTPS with the old root: %v; with the new one: %v", withOld, withNew)
	}
}

// tryJoining connects the thief's host again, and tries the tokens and the node's own certificate.
func (f *theft) tryJoining() {
	t := f.t
	f.Dev(t, "heal", "m3")
	docker := "docker -H unix://" + f.Node(t, "m3").Socket
	for _, role := range []string{"manager", "worker"} {
		// The first part of a token is the digest of the new root, which is public.
		token := "$(docker swarm join-token -q worker | cut -d- -f1-3)-$(cut -d- -f4 " + role + ".token)"
		f.WantFailure(t, docker+" swarm join --token "+token+" "+f.Node(t, "m1").Addr, "valid join token")
	}
	f.Dev(t, "kill", "m3")
	root := f.Node(t, "m3").Dir + "/data"
	f.Sh(t, "rm -rf "+root+"/swarm; cp -a stolen-disk "+root+"/swarm")
	f.Dev(t, "start", "m3")
	f.await(f.asThief + " unlock <unlock.key")
	f.Sh(t, "echo later | skep secret create later")
	if out, _ := f.Try(t, "sleep 5; timeout 30 "+f.asThief+" secret ls"); strings.Contains(out, "later") {
		t.Error("the stolen disk has got the new state")
	}
	if nodes := f.Sh(t, "docker node ls --format '{{.Hostname}}'"); strings.Contains(nodes, "m3") {
		t.Error("the stolen disk has joined")
	}
	f.Sh(t, f.asThief+" nodes leave --force --yes")
}

func (f *theft) tryBackups() {
	t := f.t
	restore := f.asThief + " backup restore --alone --plan --from " + f.ServerDir
	f.Sh(t, restore+"/backups-1 -i recovery-1.key")
	f.WantFailure(t, restore+"/backups-2 -i recovery-1.key", "key")
	f.Want(t, restore+"/backups-2 -i recovery-2.key", "shop")
}

// removeMember follows the steps for a departure, and runs the commands that they print.
func (f *theft) removeMember() {
	t, alice := f.t, f.asUser("alice")
	f.Want(t, alice+" ca --rotate --yes; "+alice+" lock key --rotate --yes; "+alice+" whoami", "rotation is complete", "alice")
	f.Sh(t, alice+" user add laptop --role admin\n"+alice+" token create --ttl 1h\n"+
		"skep user add bob; skep token create --ttl 2h\n"+alice+" deploy --name bot --wait --resolve-image never - <<E\n"+
		"services: {api: {image: '"+testimage.V1+"', command: [pause], deploy: {labels: {skep.api: viewer}, update_config: {monitor: 1s}}}}\nE")
	out := f.Want(t, f.Commands(t, credentialsPage, "A member who leaves"), "user laptop (admin)", "join token", "service bot_api (viewer)")
	commands := regexp.MustCompile("`(skep .*)` removes it").FindAllStringSubmatch(out, -1)
	if len(commands) != 3 {
		t.Fatalf("want three commands, got %q", commands)
	}
	for _, command := range commands {
		f.Sh(t, command[1])
	}
	f.WantFailure(t, f.asUser("laptop")+" whoami")
	f.WantFailure(t, "docker service inspect bot_api")
	f.Sh(t, "[ $(skep token ls | wc -l) = 2 ]")

	f.Sh(t, "skep nodes dismiss m3") // the record outlasts the note
	f.WantFailure(t, "skep nodes dismiss m3", "no note")
}
