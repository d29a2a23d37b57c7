package gitjob

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"unicode"

	"github.com/go-git/go-git/v5"
	"github.com/go-git/go-git/v5/config"
	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/transport"
	githttp "github.com/go-git/go-git/v5/plumbing/transport/http"
	gitssh "github.com/go-git/go-git/v5/plumbing/transport/ssh"
	"github.com/go-git/go-git/v5/storage/memory"
	"golang.org/x/crypto/ssh"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
)

// defaultUser is sent with a token if the URL names no user.
const defaultUser = "x-access-token"

// minTokenLength is the length from which a user name is masked in errors. A shorter one may be a word of their text.
const minTokenLength = 16

// remote is the server of a repository, with the credentials for it.
type remote struct {
	source *skepv1.GitSource
	auth   transport.AuthMethod
	// offered is the SSH host key that was refused.
	offered ssh.PublicKey
}

func newRemote(r *skepv1.GitRecord) *remote {
	server := &remote{source: r.GetSource()}
	user := ""
	if endpoint, err := transport.NewEndpoint(r.GetSource().GetUrl()); err == nil { // the first request reports an error
		user = endpoint.User
	}
	switch {
	case gitsource.UsesSSH(r.GetSource()):
		var signers []ssh.Signer
		for _, seed := range gitsource.KeySeeds(r) {
			signer, _ := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(seed)) // the type is supported
			signers = append(signers, signer)
		}
		offer := func() ([]ssh.Signer, error) { return signers, nil }
		server.auth = &gitssh.PublicKeysCallback{User: user, Callback: offer, HostKeyCallbackHelper: gitssh.HostKeyCallbackHelper{
			HostKeyCallback: server.checkHostKey, HostKeyAlgorithms: hostKeyAlgorithms(r.GetSource().GetHostKeys()),
		}}
	case r.GetToken() != "" || user != "": // a user name alone may be a token
		server.auth = &githttp.BasicAuth{Username: cmp.Or(user, defaultUser), Password: r.GetToken()}
	}
	return server
}

// hostKeyAlgorithms returns the supported algorithms, first those of the accepted keys.
func hostKeyAlgorithms(accepted []string) []string {
	var first, rest []string
	for _, algorithm := range []string{
		ssh.KeyAlgoED25519, ssh.KeyAlgoECDSA256, ssh.KeyAlgoECDSA384, ssh.KeyAlgoECDSA521, ssh.KeyAlgoRSASHA512, ssh.KeyAlgoRSASHA256,
	} {
		keyType := algorithm
		if strings.HasPrefix(algorithm, "rsa-") {
			keyType = ssh.KeyAlgoRSA
		}
		if slices.ContainsFunc(accepted, func(key string) bool { return strings.HasPrefix(key, keyType+" ") }) {
			first = append(first, algorithm)
		} else {
			rest = append(rest, algorithm)
		}
	}
	return append(first, rest...)
}

func formatKey(key ssh.PublicKey) string {
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key)))
}

func (r *remote) checkHostKey(_ string, _ net.Addr, key ssh.PublicKey) error {
	if slices.Contains(r.source.GetHostKeys(), formatKey(key)) {
		return nil
	}
	r.offered = key
	return errors.New("unknown host key")
}

func (r *remote) config() *config.RemoteConfig {
	return &config.RemoteConfig{Name: git.DefaultRemoteName, URLs: []string{r.url()}}
}

// url returns the repository's URL without credentials, since errors quote it.
func (r *remote) url() string { return gitsource.URLWithoutUser(r.source) }

// hasToken reports whether a password is sent.
func (r *remote) hasToken() bool {
	basic, ok := r.auth.(*githttp.BasicAuth)
	return ok && basic.Password != ""
}

// mask removes the credentials from a text that quotes a response, which could repeat them.
func (r *remote) mask(text string) string {
	basic, ok := r.auth.(*githttp.BasicAuth)
	if !ok {
		return text
	}
	pairs := []string{base64.StdEncoding.EncodeToString([]byte(basic.Username + ":" + basic.Password)), "***"}
	if basic.Password != "" {
		pairs = append(pairs, basic.Password, "***")
	}
	if len(basic.Username) >= minTokenLength {
		pairs = append(pairs, basic.Username, "***")
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

func (r *remote) rootCertificates() []byte { return []byte(r.source.GetCaCertificates()) }

// head returns the source's branch with its newest commit.
func (r *remote) head(ctx context.Context) (*plumbing.Reference, error) {
	type listing struct {
		refs []*plumbing.Reference
		err  error
	}
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	listed := make(chan listing, 1)
	go func() { // an SSH handshake ignores ctx; it then ends with the process
		options := &git.ListOptions{Auth: r.auth, CABundle: r.rootCertificates()}
		refs, err := git.NewRemote(memory.NewStorage(), r.config()).ListContext(ctx, options)
		listed <- listing{refs, err}
	}()
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case l := <-listed:
		if l.err != nil {
			return nil, l.err
		}
		return findBranch(l.refs, r.source.GetBranch())
	}
}

// findBranch returns a branch among the references of a repository, or its default branch for "".
func findBranch(refs []*plumbing.Reference, branch string) (*plumbing.Reference, error) {
	wanted := plumbing.NewBranchReferenceName(branch)
	var others []string
	for _, ref := range refs {
		if branch == "" && ref.Name() == plumbing.HEAD && ref.Type() == plumbing.SymbolicReference {
			wanted = ref.Target()
		}
		if ref.Name().IsBranch() {
			others = append(others, ref.Name().Short())
		}
	}
	if at := slices.IndexFunc(refs, func(ref *plumbing.Reference) bool { return ref.Name() == wanted }); at >= 0 {
		return refs[at], nil
	}
	slices.Sort(others)
	missing := "default branch"
	if branch != "" {
		missing = "branch " + branch
	}
	return nil, fmt.Errorf("the repository has no %s: push it, or repeat your `skep git add` command with --branch and one of %q",
		missing, others[:min(len(others), 5)])
}

// unreachable explains why the branch cannot be read.
func (r *remote) unreachable(err error) fetched {
	if errors.Is(err, context.DeadlineExceeded) {
		return fetched{Unreachable: "the server did not respond in time: check that the nodes can reach " + r.url()}
	}
	stack := r.source.GetStack()
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	isRefused := errors.Is(err, transport.ErrAuthenticationRequired) || errors.Is(err, transport.ErrAuthorizationFailed) ||
		strings.Contains(err.Error(), "unable to authenticate")
	isHidden := errors.Is(err, transport.ErrRepositoryNotFound)
	text := strings.TrimPrefix(err.Error(), "unexpected client error: unexpected ")
	switch {
	case r.offered != nil:
		what := "is not confirmed yet"
		if len(r.source.GetHostKeys()) > 0 {
			what = "has changed"
		}
		return fetched{OfferedHostKey: formatKey(r.offered), Unreachable: fmt.Sprintf(
			"the server's host key %s: it is %s. If that is right, an admin can run `skep git trust %s`",
			what, ssh.FingerprintSHA256(r.offered), stack)}
	case errors.Is(err, transport.ErrEmptyRemoteRepository):
		text = "the repository is empty: push a commit"
	case strings.Contains(text, "object-format=sha256"): // the library quotes the capabilities that it cannot parse
		text = "the repository has the object format SHA-256, but Skep reads only SHA-1: deploy it from CI with `skep deploy`"
	case isRefused && isAzureSSH(r.source):
		text = "Azure DevOps accepts no Ed25519 deploy key: repeat your `skep git add` command with the HTTPS URL and --token-file"
	case isRefused && gitsource.UsesSSH(r.source):
		text = "the server refuses the deploy key: add it to the repository; `skep git ls " + stack + "` shows it"
	case isRefused && !r.hasToken():
		text = "the server requires a token: run `skep git rotate " + stack + " --token-file FILE`"
	case isRefused:
		text = "the server refuses the token: replace it with `skep git rotate " + stack + " --token-file FILE`" + r.userAdvice()
	case isHidden:
		text = "the server has no such repository, or the deploy key or token may not read it: check the URL " + r.url()
	case untrusted:
		text += ": if the server has a private CA, repeat your `skep git add` command with --ca-file"
	}
	if reason := serverReason(err); reason != "" {
		text += ". The server says: " + reason
	}
	text = r.mask(text)
	return fetched{Unreachable: strings.ToValidUTF8(text[:min(len(text), 1000)], "?")}
}

func isAzureSSH(s *skepv1.GitSource) bool {
	return strings.Contains(s.GetUrl(), "@ssh.dev.azure.com") || strings.Contains(s.GetUrl(), "@vs-ssh.visualstudio.com")
}

// userAdvice says which user was sent with a refused token, since some servers accept only one.
func (r *remote) userAdvice() string {
	user := "the user in the URL"
	if basic, ok := r.auth.(*githttp.BasicAuth); ok && basic.Username == defaultUser {
		user = "the user " + defaultUser
	}
	return ". It was sent with " + user + "; an access token of Bitbucket needs https://x-token-auth@HOST/PATH"
}

// serverReason returns the body of a response with status 403 or an unexpected one, in one line. It omits web pages.
func serverReason(err error) string {
	_, body, _ := strings.Cut(err.Error(), transport.ErrAuthorizationFailed.Error()+": ")
	if unexpected, ok := errors.AsType[*plumbing.UnexpectedError](err); ok {
		if response, ok := errors.AsType[*githttp.Err](unexpected.Err); ok {
			body = response.Reason
		}
	}
	body = strings.Join(strings.FieldsFunc(body, func(r rune) bool { return !unicode.IsPrint(r) }), " ")
	body = strings.TrimSpace(body)
	if strings.HasPrefix(body, "<") {
		return ""
	}
	return body
}
