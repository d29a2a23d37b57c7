package backups_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
)

// The result is that of: printf %s volumes/shop_db.1 | openssl dgst -sha256 -hmac AGE-SECRET-KEY-1EXAMPLE
// If it changes, no existing backup can be opened.
func TestPassword(t *testing.T) {
	const want = "4b7b7b0c93c7fa9b1efeb0138fa5e7d104f491039126e5e49589071014996b2e"
	if got := backups.Password("AGE-SECRET-KEY-1EXAMPLE", backups.OwnSeries(&skepv1.Slot{Service: "Shop_db", Slot: 1}).Path()); got != want {
		t.Errorf("password %s, want %s", got, want)
	}
}

func TestParseLocation(t *testing.T) {
	for text, want := range map[string]string{
		"/mnt//backups/": "/mnt/backups", "s3:s3.example/bucket/": "s3:https://s3.example/bucket",
		"s3:http://s3.example:9000/bucket/a": "s3:http://s3.example:9000/bucket/a",
		"":                                   "", "/": "", "/mnt/..": "", "backups": "", "sftp:s3.example:/x": "", "rclone:x:y": "", "/a\nb": "",
		"s3:https://s3.example": "", "s3:ftp://s3.example/b": "", "s3:https://s3.example/b?x=1": "", "s3:https://id:hidden@s3.example/b": "",
		"s3:https://id:hidden/x@s3.example/b": "", "s3:https://id:12/hidden@s3.example/b": "",
		"rest:nas.example:8000/": "rest:https://nas.example:8000", "rest:http://nas.example/a": "rest:http://nas.example/a",
		"rest:https://id:hidden@nas.example": "", "rest:": "", "rest:unix:///run/a": "",
		"sftp:u@nas.example:/a/": "sftp://u@nas.example:22//a", "sftp:u@nas.example:a": "sftp://u@nas.example:22/a",
		"sftp://u@[2001:db8::1]:23//a": "sftp://u@[2001:db8::1]:23//a", "sftp://u:hidden@nas.example/a": "", "sftp://u@nas.example:0/a": "",
		"sftp:-oUser=x@nas.example:a": "", "sftp:u@-oPort=1:a": "", "sftp:u x@nas.example:a": "", "sftp:u@nas.example%h:a": "", "sftp:u@$(id):a": "",
	} {
		if got, err := backups.ParseLocation(text); got != want || (err == nil) != (want != "") || err != nil && strings.Contains(err.Error(), "hidden") {
			t.Errorf("%q: %q, %v; want %q", text, got, err, want)
		}
	}
}

func credentials(location, text string) (*skepv1.BackupRepository, error) {
	repo := &skepv1.BackupRepository{Location: location}
	return repo, backups.ParseCredentials(repo, text)
}

const (
	sshKey  = "-----BEGIN OPENSSH PRIVATE KEY-----\naGlkZGVu\n-----END OPENSSH PRIVATE KEY-----\n"
	hostKey = "ssh-ed25519 AAAAC3Nz"
)

func TestCredentialsOfServers(t *testing.T) {
	for _, text := range []string{sshKey + "# a comment\n[nas.example]:23 " + hostKey, hostKey + " root@nas\r\n" + sshKey} {
		if got, err := credentials("sftp:", text); err != nil || got.GetSshKey() != sshKey || !slices.Equal(got.GetSshHostKeys(), []string{hostKey}) {
			t.Errorf("%q: %v", text, err)
		}
	}
	for _, tt := range [][3]string{
		{"sftp:", sshKey, "no host key"},
		{"sftp:", hostKey, "it needs a private SSH key"},
		{"sftp:", sshKey + hostKey + "\nProxyCommand true", "not a host key"},
		{"sftp:", sshKey + "@revoked " + hostKey, "not a host key"},
		{"rest:", "RESTIC_REST_USERNAME=a\nRESTIC_REST_PASSWORD=b", ""},
		{"rest:", "RESTIC_REST_USERNAME=a", "it needs the lines"},
		{"rest:", "RESTIC_PASSWORD_COMMAND=true", "line 1 is not"},
	} {
		_, err := credentials(tt[0], tt[1])
		wantError(t, err, tt[2])
	}
}

func TestParseCredentials(t *testing.T) {
	const both = "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=hidden\n"
	want := strings.Fields(both)
	for _, text := range []string{
		both, "# keys\r\nexport AWS_ACCESS_KEY_ID='id'\r\nexport AWS_SECRET_ACCESS_KEY=\"hidden\"",
		"[default]\naws_access_key_id = id\naws_secret_access_key = hidden\n",
	} {
		if got, err := credentials("s3:", text); err != nil || !slices.Equal(got.GetEnvironment(), want) {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
	for text, want := range map[string]string{
		"hidden": "line 1 is not", both + "RESTIC_PASSWORD_COMMAND=hidden": "line 3 is not", both + both: "line 3 sets AWS_ACCESS_KEY_ID",
		"AWS_ACCESS_KEY_ID=hidden\nAWS_SECRET_ACCESS_KEY=": "it needs the lines",
	} {
		_, err := credentials("s3:", text)
		if wantError(t, err, want); err != nil && strings.Contains(err.Error(), "hidden") {
			t.Errorf("the error quotes the secret: %v", err)
		}
	}
}

func FuzzParseLocation(f *testing.F) {
	f.Add("/mnt/backups/")
	f.Add("s3:s3.example/bucket/prefix")
	f.Add("rest:nas.example:8000/a")
	f.Add("sftp:u@nas.example:/a")
	f.Fuzz(func(t *testing.T, text string) {
		if server, err := backups.ParseSFTP(text); err == nil &&
			(strings.ContainsAny(server.User+server.Host, " \t\n\"'%$#=\\") || server.User[0] == '-' || server.Host[0] == '-') {
			t.Errorf("accepted %+v", server)
		}
		normal, err := backups.ParseLocation(text)
		if err != nil || len(text) > 900 { // the scheme may make it too long
			return
		}
		if again, err := backups.ParseLocation(normal); err != nil || again != normal {
			t.Errorf("%q became %q, and then %q, %v", text, normal, again, err)
		}
	})
}

func FuzzParseCredentials(f *testing.F) {
	f.Add("[default]\naws_access_key_id = 'a'\nexport AWS_SECRET_ACCESS_KEY=b\nregion=c")
	f.Add(sshKey + hostKey)
	f.Fuzz(func(t *testing.T, text string) {
		s3, sftp := &skepv1.BackupRepository{Location: "s3:"}, &skepv1.BackupRepository{Location: "sftp:"}
		_, _ = backups.ParseCredentials(s3, text), backups.ParseCredentials(sftp, text)
		for _, key := range sftp.GetSshHostKeys() {
			if len(strings.Fields(key)) != 2 || strings.Contains(key, "\n") {
				t.Errorf("accepted %q", key)
			}
		}
		for _, variable := range s3.GetEnvironment() {
			if !strings.HasPrefix(variable, "AWS_") || strings.ContainsAny(variable, "\x00\n") {
				t.Errorf("accepted %q", variable)
			}
		}
	})
}
