package accesscmd

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/loginfile"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// codeTimeout limits the swarm's attempt to redeem the code of a public client, which may expire after a minute.
const codeTimeout = 20 * time.Second

// exchangePublicCode offers the code of a public client to the swarm, which then can read UserInfo even if ID tokens have
// no at_hash. A leader may not reach the token endpoint. After a failure, it therefore sends the
// tokens that redeem returns.
func exchangePublicCode(
	ctx context.Context, a *cmdutil.App, file *loginfile.File, req *skepv1.SignInRequest,
	redeem func(context.Context) (*skepv1.SignInRequest, error), timeout time.Duration,
) (*skepv1.SignInResponse, error) {
	attempt, cancel := context.WithTimeout(ctx, min(timeout, codeTimeout))
	defer cancel()
	answer, failure := anonymousClient(a, file).SignIn(attempt, req)
	if failure == nil {
		return answer, nil
	}
	tokens, err := redeem(ctx)
	if err == nil {
		tokens.User, tokens.Csr = req.GetUser(), req.GetCsr()
		return exchangeToken(ctx, a, file, tokens, timeout)
	}
	isTemporary, failure := explainSignIn(file, failure)
	if isTemporary {
		return nil, fmt.Errorf("%w; provider %s: %w", failure, file.Provider.GetName(), err)
	}
	return nil, failure // the swarm may have used up the code
}

// exchangeToken sends a token or a code to the swarm of a login file. It retries until a timeout, which is safe because a
// repeated token gets the same certificate, and a provider refuses a code that it has redeemed.
func exchangeToken(
	ctx context.Context, a *cmdutil.App, file *loginfile.File, req *skepv1.SignInRequest, timeout time.Duration,
) (*skepv1.SignInResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	client := anonymousClient(a, file)
	delay := backoff.New(backoff.Policy{First: 500 * time.Millisecond, Max: 5 * time.Second, Jitter: 0.5})
	var last error
	for {
		answer, err := client.SignIn(ctx, req)
		if err == nil {
			return answer, nil
		}
		if ctx.Err() != nil && last != nil {
			return nil, last // which says more than the timeout
		}
		isTemporary, err := explainSignIn(file, err)
		if !isTemporary {
			return nil, err
		}
		if last == nil {
			printWarnings(a, []string{fmt.Sprintf("retrying for %s: %v", timeout, err)})
		}
		last = err
		if delay.Wait(ctx) != nil {
			return nil, last
		}
	}
}

// anonymousClient returns a client without a certificate, which connects only to the managers of a login file.
func anonymousClient(a *cmdutil.App, file *loginfile.File) *skepclient.Client {
	roots := x509.NewCertPool()
	roots.AddCert(file.Authority)
	name, _, _ := net.SplitHostPort(file.Manager) // every manager has this name in its certificate
	dialer := &tls.Dialer{
		NetDialer: &net.Dialer{Timeout: 10 * time.Second}, Config: &tls.Config{RootCAs: roots, ServerName: name, MinVersion: tls.VersionTLS12},
	}
	if len(file.OtherManagers) > 0 {
		dialer.NetDialer.Timeout = 4 * time.Second
	}
	return skepclient.NewWithTransport("tcp://"+file.Manager, &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			conn, first := dialer.DialContext(ctx, "tcp", file.Manager)
			if first == nil {
				return conn, nil
			}
			for _, address := range file.OtherManagers {
				if conn, err := dialer.DialContext(ctx, "tcp", address); err == nil {
					a.Warn(fmt.Sprintf("switched to the manager at tcp://%s\n  tcp://%s: %v", address, file.Manager, first))
					return conn, nil
				}
			}
			return nil, first
		},
	})
}

// explainSignIn adds advice to the error of a sign-in, and reports whether another attempt may succeed.
func explainSignIn(file *loginfile.File, err error) (isTemporary bool, _ error) {
	if refusal, ok := errors.AsType[*skepclient.Error](err); ok {
		isServerFault := refusal.StatusCode >= http.StatusInternalServerError && refusal.StatusCode != http.StatusNotImplemented
		return isServerFault || refusal.StatusCode == http.StatusTooManyRequests, err
	}
	if untrusted, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return false, fmt.Errorf("the server at %s does not match the login file (%w): ask an admin for a new one (skep user renew %s)",
			file.Manager, untrusted.Err, file.User)
	}
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err // its URL is a placeholder
	}
	return true, fmt.Errorf("no manager answers at %s (%w): it may be down, a firewall may block the port, or the user was removed",
		strings.Join(file.Managers(), ", "), err)
}
