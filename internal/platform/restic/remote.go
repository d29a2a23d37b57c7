package restic

import (
	"bytes"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
)

// sshConfig replaces all of the machine's SSH configuration, keys and known hosts.
const sshConfig = `HostName %s
Port %d
User %s
HostKeyAlias target
IdentityFile "%[4]s/key"
IdentitiesOnly yes
IdentityAgent none
PreferredAuthentications publickey
UserKnownHostsFile "%[4]s/known_hosts"
GlobalKnownHostsFile /dev/null
StrictHostKeyChecking yes
CheckHostIP no
BatchMode yes
ConnectTimeout 30
ServerAliveInterval 15
ServerAliveCountMax 4
`

// configureSSH makes restic connect with the target's key, and only to a server that has one of its host keys.
func (r *Repository) configureSSH() error {
	server, err := backups.ParseSFTP(r.spec.GetLocation())
	if err != nil {
		return err
	}
	if _, err := exec.LookPath("ssh"); err != nil {
		return model.Errorf(model.Unimplemented, "ssh is not installed: install the package openssh-client")
	}
	dir := filepath.Join(r.work, "ssh")
	if strings.ContainsAny(dir, "\"'\\,%$\n") {
		return model.Errorf(model.Precondition, "SFTP targets need a data root without quotes, commas, %% and $ in its path: it has %s", dir)
	}
	var known strings.Builder
	for _, key := range r.spec.GetSshHostKeys() {
		known.WriteString("target " + key + "\n")
	}
	write := func(name, text string) error { return os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600) }
	r.options = []string{"--option", "sftp.command=ssh -F '" + dir + "/config' -E '" + dir + "/log' -s target sftp"}
	return errors.Join(os.Mkdir(dir, 0o700), write("key", r.spec.GetSshKey()), write("known_hosts", known.String()),
		write("config", fmt.Sprintf(sshConfig, strings.Trim(server.Host, "[]"), server.Port, server.User, dir)))
}

// variable returns the value of one of the target's credentials, or "".
func (r *Repository) variable(name string) string {
	for _, v := range r.spec.GetEnvironment() {
		if value, ok := strings.CutPrefix(v, name+"="); ok {
			return value
		}
	}
	return ""
}

// restLogin returns the credentials of a REST server as they are written in a URL, or "".
func (r *Repository) restLogin() string {
	if r.variable(backups.RESTUser) == "" {
		return ""
	}
	return url.UserPassword(r.variable(backups.RESTUser), r.variable(backups.RESTPassword)).String() + "@"
}

// address is location with the credentials of a REST server, which restic before 0.16.1 reads only from there.
func (r *Repository) address() string {
	return strings.Replace(r.location(), "://", "://"+r.restLogin(), 1)
}

// redacted removes the credentials that address adds from restic's messages.
func (r *Repository) redacted(messages tail) tail {
	if login := r.restLogin(); login != "" {
		return bytes.ReplaceAll(messages, []byte(login), nil)
	}
	return messages
}

// sshMessages returns and forgets what ssh has logged. It writes to a file, because restic may exit before it relays
// that.
func (r *Repository) sshMessages() []byte {
	log := filepath.Join(r.work, "ssh", "log")
	text, _ := os.ReadFile(log) // other targets have none
	_ = os.Remove(log)          // at worst, the next error repeats it
	return text
}
