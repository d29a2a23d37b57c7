package hostpath

import "testing"

func TestCreatable(t *testing.T) {
	for path, want := range map[string]bool{
		"/srv/data": true, "/srv/conf.d": true, "/srv/.n8n": true, "/srv/postgres-15.2": true, "/var/www/example.com": true,
		"/etcd": true, "/srv/profile": true,
		"/srv/cert.p12": false, "/srv/app.sock": false, "/srv/Caddyfile": false, "/srv/.env": false, "/srv/.env.production": false,
		"/etc": false, "/etc/ntfy": false, "/srv/../etc/app": false, "/var/lib/docker/volumes": false, "data": false,
	} {
		if got := Creatable(path); got != want {
			t.Errorf("Creatable(%q) = %t, want %t", path, got, want)
		}
	}
}
