package accesscmd

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/localfile"
	"github.com/skep-dev/skep/internal/edge/cli/loginfile"
)

// userFile holds the options for writing a user's file, for a new user or a renewal.
type userFile struct {
	out      string
	managers []string
	port     uint16
	days     int
}

func (f *userFile) flags(c *cobra.Command) {
	c.Flags().StringVarP(&f.out, "output", "o", "",
		"file to write, which must not exist; - is standard output (default NAME.dockercontext, or NAME.login)")
	c.Flags().StringSliceVar(&f.managers, "manager", nil,
		"name or address at which the user reaches a manager (repeatable; default as you connect, then its own address)")
	c.Flags().Uint16Var(&f.port, "port", 0, "port at which managers serve the user (default that of the other users, or 2376)")
	c.Flags().IntVar(&f.days, "days", 90, "days until the user's file expires")
}

// address returns the first manager, which is the one that the swarm records.
func (f *userFile) address() *skepv1.CertificateRequest {
	request := &skepv1.CertificateRequest{Port: uint32(f.port)}
	if len(f.managers) > 0 {
		request.Host = f.managers[0]
	}
	return request
}

// addresses returns the recorded hosts and the others, as HOST:PORT.
func (f *userFile) addresses(recorded *skepv1.UserCertificate) (list []string) {
	for _, host := range slices.Concat([]string{recorded.GetHost()}, recorded.GetOtherHosts(), f.managers) {
		if address := net.JoinHostPort(host, strconv.Itoa(int(recorded.GetPort()))); !slices.Contains(list, address) {
			list = append(list, address)
		}
	}
	return list
}

// tcpHosts returns addresses as the values of --host.
func tcpHosts(addresses []string) (hosts []string) {
	for _, address := range addresses {
		hosts = append(hosts, "tcp://"+address)
	}
	return hosts
}

// path returns the file's destination. It rejects an existing one, and invalid managers, before anything is changed.
func (f *userFile) path(a *cmdutil.App, name, extension string) (string, error) {
	for i, host := range f.managers { // the swarm checks the first
		if i > 0 && !users.IsHost(host) {
			return "", fmt.Errorf("user %s: %q is not a valid manager host name or address: give it without port", name, host)
		}
	}
	out := cmp.Or(f.out, name+extension)
	switch {
	case !localfile.IsStdout(out):
		if _, err := os.Lstat(out); err == nil {
			return "", fmt.Errorf("%s exists: remove it, or name another file with -o; nothing was changed", out)
		}
	case a.JSON:
		return "", errors.New("standard output cannot have both the file and JSON: name a file with -o")
	case extension != loginfile.Extension && cmdutil.TerminalWidth(a.Out) > 0:
		return "", errors.New("the file is not text and would garble the terminal: name a file with -o, or redirect the output")
	}
	return out, nil
}

// newKey generates a private key and its certificate request, both in PEM.
func newKey() (keyPEM, csr []byte, err error) {
	key, err := pki.NewKey(rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	csr, err = pki.NewCSR(rand.Reader, key)
	if err != nil {
		return nil, nil, err
	}
	keyPEM, err = pki.EncodeKey(key)
	return keyPEM, csr, err
}

func printWarnings(a *cmdutil.App, warnings []string) {
	for _, w := range warnings {
		a.Warn(w)
	}
}

// certify returns the request that has the swarm issue a user's certificate.
type certify func(*skepv1.CertificateRequest) cmdutil.Request[*skepv1.UserCertificateResponse]

// write generates a key, has the swarm certify it for a user, and writes both to the user's file. The key is stored
// nowhere else.
func (f *userFile) write(ctx context.Context, a *cmdutil.App, name string, sign certify) error {
	out, err := f.path(a, name, ".dockercontext")
	if err != nil {
		return err
	}
	keyPEM, csr, err := newKey()
	if err != nil {
		return err
	}
	request := f.address()
	request.Csr, request.Life = csr, &durationpb.Duration{Seconds: int64(f.days) * 24 * 60 * 60}
	answer, err := issue(ctx, a, request, sign(request))
	if err != nil {
		return err
	}
	user, addresses := answer.GetUser(), f.addresses(answer.GetInfo())
	hosts := tcpHosts(addresses)
	meta := cmdutil.NewDockerMeta(fmt.Sprintf("Skep swarm, as user %s (%s)", user.GetName(), describeAccess(user)), hosts)
	file := &cmdutil.ContextFile{CA: answer.GetAuthority(), Cert: answer.GetCertificate(), Key: keyPEM, Meta: meta}
	data, err := file.Encode(time.Now())
	if err != nil {
		return err
	}
	printWarnings(a, answer.GetWarnings())
	if localfile.IsStdout(out) {
		if _, err := cmdutil.Raw(a.Out).Write(data); err != nil {
			return fmt.Errorf("write the file of user %s: %w: `skep user renew %s` makes another", name, err, name)
		}
		noteAddresses(a, name, addresses)
		return nil
	}
	if _, err := localfile.Write(out, 0o600, true, bytes.NewReader(data)); err != nil {
		return fmt.Errorf("%w: `skep user renew %s` makes another", err, name)
	}
	ends := answer.GetInfo().GetEnds().AsTime()
	if a.JSON {
		return a.PrintJSON(map[string]any{
			"user": user.GetName(), "role": user.GetRole(), "stacks": append([]string{}, user.GetStacks()...), "file": out, "host": hosts[0],
			"teams": append([]string{}, user.GetTeams()...), "ends": ends.Format(time.RFC3339),
			"warnings": append([]string{}, answer.GetWarnings()...), "hosts": hosts,
		})
	}
	a.Infof("User %s is %s, until %s.\n\n%s holds a private key: give it to %s alone, who then runs:\n\n"+
		"    %[6]sskep --host %[4]s ls\n\nor, for the docker client:\n\n"+
		"    docker context import swarm %[4]s\n    %[6]sdocker --context swarm service ls\n",
		user.GetName(), describeAccess(user), ends.Local().Format(time.DateOnly), out, user.GetName(), a.DevExec())
	a.Infof("%s", describeAddresses(user.GetName(), addresses))
	if len(addresses) > 1 {
		a.Infof("The docker client uses only the first address.")
	}
	return nil
}
