// Package loginfile reads and writes login files, which tell `skep login` where and how to sign in. They hold no secret.
// docs/format/login.md specifies the format. The package keeps no state.
package loginfile

import (
	"archive/tar"
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/platform/textfile"
)

// Extension ends the default name of a login file.
const Extension = ".login"

// The versions of the format. Only files for a confidential client have the second, because older clients cannot use them.
const firstVersion, confidentialVersion = "1", "2"

// confidential is the client-type of a client with a secret.
const confidential = "confidential"

// The beginnings of the lines with optional settings. They are comments, because older clients reject unknown keys.
const (
	otherManagers = "# other-managers: "
	callbackPort  = "# callback-port: "
)

// File is the content of a login file.
type File struct {
	// Manager is the managers' address, as HOST:PORT.
	Manager string
	// OtherManagers are the addresses to try if Manager does not respond.
	OtherManagers []string
	User          string
	// Authority is the swarm's user CA. It is the only one that the client trusts: with a second one, a server could receive
	// tokens that have the audience of the first.
	Authority *x509.Certificate
	Provider  *skepv1.IdentityProvider
}

// Managers returns all addresses, in the order in which to try them.
func (f *File) Managers() []string { return append([]string{f.Manager}, f.OtherManagers...) }

// keys returns the keys of the format, in the order in which they are written.
func keys() []string {
	return []string{"version", "manager", "user", "provider", "issuer", "client-id", "client-type", "scopes", "issuer-ca", "authority"}
}

// AuthorityPEM returns Authority in PEM.
func (f *File) AuthorityPEM() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: f.Authority.Raw})
}

// Encode returns the text of the file.
func (f *File) Encode() ([]byte, error) {
	p := f.Provider
	values := map[string]string{
		"version": firstVersion, "manager": f.Manager, "user": f.User, "provider": p.GetName(), "issuer": p.GetIssuer(),
		"client-id": p.GetClientId(), "scopes": strings.Join(p.GetScopes(), " "), "issuer-ca": string(p.GetCa()),
		"authority": string(f.AuthorityPEM()),
	}
	if p.GetHasSecret() {
		values["version"], values["client-type"] = confidentialVersion, confidential
	}
	top := &yaml.Node{Kind: yaml.MappingNode}
	for _, key := range keys() {
		if values[key] != "" {
			top.Content = append(top.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: key}, &yaml.Node{Kind: yaml.ScalarNode, Value: values[key]})
		}
	}
	out := bytes.NewBufferString("# Sign in to a Skep swarm with \"skep login FILE\". This file holds no secret.\n")
	if !signin.ForPeople(p) {
		out.WriteString("# The audience of tokens is " + signin.Audience(f.Authority) + "\n")
	}
	if len(f.OtherManagers) > 0 {
		out.WriteString(otherManagers + strings.Join(f.OtherManagers, " ") + "\n")
	}
	if port := p.GetCallbackPort(); port != 0 {
		out.WriteString(callbackPort + strconv.Itoa(int(port)) + "\n")
	}
	e := yaml.NewEncoder(out)
	e.SetIndent(2)
	if err := errors.Join(e.Encode(top), e.Close()); err != nil {
		return nil, fmt.Errorf("write login file: %w", err)
	}
	return out.Bytes(), nil
}

// Parse reads a login file. Its errors begin with name.
func Parse(name string, data []byte) (*File, error) {
	if _, err := tar.NewReader(bytes.NewReader(data)).Next(); err == nil {
		return nil, fmt.Errorf("%s is not a login file: a file with a certificate belongs in SKEP_HOST, and needs no sign-in", name)
	}
	text, err := textfile.Decode(name, data)
	if err != nil {
		return nil, err
	}
	top, err := textfile.YAML(name, text)
	if err != nil {
		return nil, err
	}
	values, err := valuesOf(top)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	f, err := fileOf(values)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	if err := f.readComments(string(text)); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return f, nil
}

func (f *File) readComments(text string) error {
	for line := range strings.Lines(text) {
		if list, ok := strings.CutPrefix(line, otherManagers); ok {
			f.OtherManagers = append(f.OtherManagers, strings.Fields(list)...)
		}
		if value, ok := strings.CutPrefix(line, callbackPort); ok {
			port, err := strconv.ParseUint(strings.TrimSpace(value), 10, 16)
			if err != nil {
				return fmt.Errorf("the callback-port %q must be a number up to 65535", strings.TrimSpace(value))
			}
			f.Provider.CallbackPort = uint32(port)
		}
	}
	for _, address := range f.OtherManagers {
		if !isAddress(address) {
			return fmt.Errorf("the manager %q must be HOST:PORT", address)
		}
	}
	return signin.CheckProvider(f.Provider)
}

func valuesOf(top *yaml.Node) (map[string]string, error) {
	if top == nil || top.Kind != yaml.MappingNode {
		return nil, errors.New("this is not a login file")
	}
	values := map[string]string{}
	for pair := range slices.Chunk(top.Content, 2) {
		key, value, line := pair[0].Value, strings.TrimSpace(pair[1].Value), pair[0].Line
		switch _, isSet := values[key]; {
		case !slices.Contains(keys(), key):
			return nil, fmt.Errorf("line %d: a login file has no key %q", line, key)
		case isSet:
			return nil, fmt.Errorf("line %d: %s is set twice", line, key)
		case pair[1].Kind != yaml.ScalarNode || value == "":
			return nil, fmt.Errorf("line %d: %s takes one value", line, key)
		case key == "version" && value != firstVersion && value != confidentialVersion:
			return nil, fmt.Errorf("line %d: this version of Skep reads only version 1 or 2, not %q", line, value)
		case key == "client-type" && value != confidential:
			return nil, fmt.Errorf("line %d: the only client-type is %s", line, confidential)
		}
		values[key] = value
	}
	return values, nil
}

func fileOf(values map[string]string) (*File, error) {
	for _, key := range []string{"version", "manager", "user", "provider", "issuer", "authority"} {
		if values[key] == "" {
			return nil, fmt.Errorf("the key %s is missing", key)
		}
	}
	if !isAddress(values["manager"]) {
		return nil, fmt.Errorf("the manager %q must be HOST:PORT", values["manager"])
	}
	certs, err := pki.ParseCerts(pki.NormalizePEM([]byte(values["authority"])))
	if err != nil || len(certs) != 1 {
		return nil, errors.New("the authority must be exactly one certificate in PEM")
	}
	p := &skepv1.IdentityProvider{
		Name: values["provider"], Issuer: values["issuer"], ClientId: values["client-id"], Scopes: strings.Fields(values["scopes"]),
		HasSecret: values["client-type"] == confidential,
	}
	if ca := values["issuer-ca"]; ca != "" {
		p.Ca = pki.NormalizePEM([]byte(ca))
		if len(p.GetCa()) == 0 {
			return nil, errors.New("the issuer-ca must be certificates in PEM")
		}
	}
	return &File{Manager: values["manager"], User: values["user"], Authority: certs[0], Provider: p}, nil
}

func isAddress(text string) bool {
	host, port, err := net.SplitHostPort(text)
	if err != nil || host == "" || strings.ContainsAny(host, "/ ") {
		return false
	}
	number, err := strconv.ParseUint(port, 10, 16)
	return err == nil && number != 0
}
