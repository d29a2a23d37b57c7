package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/process"
	"github.com/skep-dev/skep/internal/platform/programs"
	"github.com/skep-dev/skep/internal/worker/router"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

const (
	host         = "bench.test"
	backendPort  = 8080
	skepPort     = 8441
	baselinePort = 8445
	authPort     = 8446
	barePort     = 8447
	checkPath    = "/check"
)

// The configurations are the defaults, except that each proxy keeps 256 unused connections to the backend, as Skep does,
// and that nginx sets the same forwarding headers.
const (
	traefikConfig = `
[http.routers.bench]
rule = "Host(` + "`bench.test`" + `)"
service = "bench"
[http.routers.bench.tls]
[[http.services.bench.loadBalancer.servers]]
url = "http://127.0.0.1:8080"
[[tls.certificates]]
certFile = "chain.pem"
keyFile = "key.pem"
`
	caddyConfig = `{
	admin off
	auto_https off
	servers {
		protocols h1 h2
	}
}
https://bench.test:8443 {
	tls chain.pem key.pem
	%s
	reverse_proxy 127.0.0.1:8080 {
		transport http {
			keepalive_idle_conns_per_host 256
		}
	}
}
`
	nginxConfig = `
daemon off;
user root;
pid nginx.pid;
worker_rlimit_nofile %[1]d;
events { worker_connections %[1]d; }
http {
	access_log %[2]s;
	client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; scgi_temp_path .; uwsgi_temp_path .;
	keepalive_requests 1000000;
	map $http_upgrade $upgrade_connection { default upgrade; "" ""; }
	upstream backend { server 127.0.0.1:8080; keepalive 256; keepalive_requests 1000000; }
	server {
		listen 8444 ssl http2;
		ssl_certificate chain.pem;
		ssl_certificate_key key.pem;
		ssl_protocols TLSv1.2 TLSv1.3;
		location / {
			proxy_pass http://backend;
			proxy_http_version 1.1;
			proxy_set_header Host $host;
			proxy_set_header X-Forwarded-For $remote_addr;
			proxy_set_header X-Forwarded-Proto $scheme;
			proxy_set_header X-Forwarded-Host $host;
			proxy_set_header X-Forwarded-Port $server_port;
			proxy_set_header X-Real-IP $remote_addr;
			proxy_set_header Forwarded 'for=$remote_addr;host="$host";proto=$scheme';
			proxy_set_header Upgrade $http_upgrade;
			proxy_set_header Connection $upgrade_connection;
		}
	}
}
`
)

// proxy is one of the programs that are compared.
type proxy struct {
	name, program string
	port          int
	args          []string
	file, config  string

	cmd *exec.Cmd
	// working are the processes whose CPU time counts, and resident those whose memory does.
	working, resident []int
}

func (b *bench) skep(name, bin string, port int) *proxy {
	args := []string{"-role=daemon", "-bin=" + bin, "-work=" + filepath.Join(b.work, name), fmt.Sprint("-port=", port)}
	return &proxy{name: name, program: "/proc/self/exe", port: port, args: args}
}

func (b *bench) proxies() []*proxy {
	caddyLog, nginxLog := "", "off"
	if b.peerLogs {
		caddyLog, nginxLog = "log", "access.log"
	}
	return []*proxy{
		b.skep("skep", b.bin, skepPort),
		b.skep("baseline", b.baseline, baselinePort),
		b.skep("skep-auth", b.bin, authPort),
		{name: "bare", program: "/proc/self/exe", port: barePort, args: []string{"-role=bare"}},
		{name: "traefik", program: "traefik", port: 8442, file: "traefik-routes.toml", config: traefikConfig, args: []string{
			"--entrypoints.https.address=:8442", "--providers.file.filename=traefik-routes.toml", "--global.checknewversion=false",
			"--serverstransport.maxidleconnsperhost=256", "--accesslog=" + strconv.FormatBool(b.peerLogs),
		}},
		{name: "caddy", program: "caddy", port: 8443, file: "Caddyfile", config: fmt.Sprintf(caddyConfig, caddyLog), args: []string{"run"}},
		{
			name: "nginx", program: "nginx", port: 8444, file: "nginx.conf", config: fmt.Sprintf(nginxConfig, 2*b.websockets+2000, nginxLog),
			args: []string{"-p", b.work, "-c", "nginx.conf", "-e", "stderr"},
		},
	}
}

// startProxies starts the selected proxies that are installed. The caller must stop the result, also after an error.
func (b *bench) startProxies(ctx context.Context) (started []*proxy, err error) {
	for _, p := range b.proxies() {
		if !slices.Contains(b.only, p.name) {
			continue
		}
		program, err := exec.LookPath(p.program)
		if err != nil {
			fmt.Fprintln(os.Stderr, p.name, "is not in PATH: skipped")
			continue
		}
		if p.file != "" {
			if err := os.WriteFile(filepath.Join(b.work, p.file), []byte(p.config), 0o600); err != nil {
				return started, err
			}
		}
		p.cmd, err = b.start(p.name, b.proxyCPU, program, p.args...)
		if err != nil {
			return started, err
		}
		started = append(started, p)
		for end := time.Now().Add(30 * time.Second); ; {
			err = p.requestFrom(0)
			if err == nil {
				break
			}
			if backoff.Sleep(ctx, 100*time.Millisecond) != nil || time.Now().After(end) {
				output := process.Tail(filepath.Join(b.work, p.name+".out"), 1000)
				return started, fmt.Errorf("%s does not serve: %w\n%s", p.name, err, strings.TrimSpace(output))
			}
		}
		p.working = family(p.cmd.Process.Pid)
		p.resident = p.working
		if slices.Contains(p.args, "-role=daemon") {
			p.resident = p.working[1:] // a node has its daemon with any proxy
		}
	}
	if len(started) == 0 {
		return nil, errors.New("no proxy is selected")
	}
	return started, nil
}

func (b *bench) writeCertificate() error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{DNSNames: []string{host}, NotBefore: time.Now(), NotAfter: time.Now().Add(24 * time.Hour)}
	leaf, leafErr := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	private, keyErr := x509.MarshalPKCS8PrivateKey(key)
	return errors.Join(leafErr, keyErr,
		os.WriteFile(filepath.Join(b.work, "chain.pem"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: leaf}), 0o600),
		os.WriteFile(filepath.Join(b.work, "key.pem"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), 0o600))
}

// runDaemon runs the daemon's side of the router, which starts skep-router and writes its access log and metrics.
func (b *bench) runDaemon(ctx context.Context, port uint32) error {
	chain, chainErr := os.ReadFile("chain.pem")
	key, keyErr := os.ReadFile("key.pem")
	if err := errors.Join(chainErr, keyErr); err != nil {
		return err
	}
	r := router.New(router.Config{
		Programs: programs.Finder{Dirs: []string{b.bin}}, ExecDir: filepath.Join(b.work, "run"), Dir: filepath.Join(b.work, "router"),
		Network: loopback{}, Log: slog.Default(),
	})
	tasks := []*skepv1.RoutedTask{{Id: "1", Name: "bench.1", NetworkId: "lo", Address: "127.0.0.1", Port: backendPort}}
	services := []*skepv1.RoutedService{{Id: "bench", Name: "bench", Routes: []*skepv1.Route{{Host: host}}, Tasks: tasks}}
	if port == authPort {
		services[0].Auth = &skepv1.ForwardAuth{Host: "login.test", Path: checkPath, Headers: []string{"Remote-User"}}
		services = append(services, &skepv1.RoutedService{
			Id: "login", Name: "login", Routes: []*skepv1.Route{{Host: "login.test"}}, Tasks: tasks, AuthServer: true,
		})
	}
	go r.Apply(ctx, &skepv1.RouterUpdate{
		Complete: true, Settings: &skepv1.RouterSettings{HttpPort: port + 1000, HttpsPort: port},
		Certificates: []*skepv1.RouterCertificate{{Name: host, Chain: chain, Key: key}},
		Services:     services,
	})
	err := r.Run(ctx)
	return errors.Join(err, r.End(context.WithoutCancel(ctx)))
}

// loopback keeps the router in the namespace of the other proxies.
type loopback struct{}

func (loopback) RouterNamespace() string { return "/proc/thread-self/ns/net" }
func (loopback) DetachRouter() error     { return nil }

func (loopback) SetRouterPorts(*skepv1.RouterSettings) {}

func (loopback) AttachRouter(context.Context, []runtime.OverlayRequest) ([]string, error) {
	return []string{"lo"}, nil
}
