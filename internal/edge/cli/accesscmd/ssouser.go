package accesscmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/localfile"
	"github.com/skep-dev/skep/internal/edge/cli/loginfile"
)

// ruleFlags are the flags that give a user single sign-on.
type ruleFlags struct {
	provider string
	claims   []string
}

func (f *ruleFlags) add(c *cobra.Command) {
	c.Flags().StringVar(&f.provider, "sso", "", "identity provider that the user signs in with")
	c.Flags().StringArrayVar(&f.claims, "claim", nil, "claim that a token must have, as NAME=VALUE (repeatable; all must match)")
}

// rule returns nil if neither flag is given.
func (f *ruleFlags) rule(c *cobra.Command) *skepv1.SignInRule {
	if !c.Flags().Changed("sso") && !c.Flags().Changed("claim") {
		return nil
	}
	return &skepv1.SignInRule{Provider: f.provider, Claims: f.claims}
}

func addSSOUser(c *cobra.Command, a *cmdutil.App, file *userFile, req *skepv1.AddUserRequest, dry bool) error {
	// A dry run sends no request that would check the rule.
	answer, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).ListProviders, false))
	if err != nil {
		return err
	}
	var provider *skepv1.IdentityProvider
	for _, info := range answer.GetProviders() {
		if strings.EqualFold(info.GetProvider().GetName(), req.GetSso().GetProvider()) {
			provider = info.GetProvider()
		}
	}
	if _, err := signin.CheckRule(req.GetName(), req.GetSso(), provider); err != nil {
		return err
	}
	if dry {
		return userPreview(c.Context(), a, &skepv1.User{Name: req.GetName(), Role: req.GetRole(), Stacks: req.GetStacks(), Teams: req.GetTeams()})
	}
	req.Certificate = file.address()
	return file.writeLogin(c, a, req.GetName(), req.GetCertificate(), cmdutil.With((*skepclient.Client).AddUser, req))
}

// hasSSO reports whether a user is known to have single sign-on.
func hasSSO(ctx context.Context, a *cmdutil.App, name string) bool {
	answer, _ := cmdutil.Call(ctx, a, (*skepclient.Client).ListUsers) // the request that follows fails too, and says why
	return slices.ContainsFunc(answer.GetUsers(), func(info *skepv1.UserInfo) bool {
		return strings.EqualFold(info.GetUser().GetName(), name) && info.GetUser().GetSso() != nil
	})
}

func renewSSOUser(c *cobra.Command, a *cmdutil.App, file *userFile, name string, revoke bool) error {
	want := file.address()
	renew := cmdutil.With((*skepclient.Client).RenewUser, &skepv1.RenewUserRequest{Name: name, Revoke: revoke, Certificate: want})
	if !revoke || slices.ContainsFunc([]string{"output", "manager", "port", "days"}, c.Flags().Changed) {
		return file.writeLogin(c, a, name, want, renew)
	}
	return cmdutil.Show(c.Context(), a, renew, func(*skepv1.UserCertificateResponse) error {
		a.Infof("All certificates of %s are revoked. Its login files stay valid.", name)
		return nil
	})
}

// writeLogin sends a request that adds or renews a user with single sign-on, and writes the login file.
func (f *userFile) writeLogin(
	c *cobra.Command, a *cmdutil.App, name string, want *skepv1.CertificateRequest, req cmdutil.Request[*skepv1.UserCertificateResponse],
) error {
	if c.Flags().Changed("days") {
		return fmt.Errorf("user %s: a login file does not expire: remove --days", name)
	}
	out, err := f.path(a, name, loginfile.Extension)
	if err != nil {
		return err
	}
	answer, err := issue(c.Context(), a, want, req)
	if err != nil {
		return err
	}
	printWarnings(a, answer.GetWarnings())
	certs, err := pki.ParseCerts(answer.GetAuthority())
	if err != nil || len(certs) == 0 {
		return errors.Join(errors.New("the response has no CA certificate"), err)
	}
	addresses := f.addresses(answer.GetInfo())
	file := &loginfile.File{
		Manager: addresses[0], OtherManagers: addresses[1:],
		User: answer.GetUser().GetName(), Authority: certs[0], Provider: answer.GetProvider(),
	}
	data, err := file.Encode()
	if err != nil {
		return err
	}
	if localfile.IsStdout(out) {
		noteAddresses(a, name, addresses)
		_, err := cmdutil.Raw(a.Out).Write(data)
		return err
	}
	if _, err := localfile.Write(out, 0o644, true, bytes.NewReader(data)); err != nil {
		return fmt.Errorf("%w: `skep user renew %s` makes another", err, name)
	}
	return printLoginFile(a, out, file, answer)
}

func printLoginFile(a *cmdutil.App, path string, file *loginfile.File, answer *skepv1.UserCertificateResponse) error {
	u, audience := answer.GetUser(), signin.Audience(file.Authority)
	if signin.ForPeople(file.Provider) {
		audience = file.Provider.GetClientId()
	}
	if a.JSON {
		return a.PrintJSON(map[string]any{
			"user": u.GetName(), "role": u.GetRole(), "stacks": append([]string{}, u.GetStacks()...), "teams": append([]string{}, u.GetTeams()...),
			"file": path, "host": "tcp://" + file.Manager, "sso": u.GetSso().GetProvider(), "claims": u.GetSso().GetClaims(),
			"audience": audience, "warnings": append([]string{}, answer.GetWarnings()...), "hosts": tcpHosts(file.Managers()),
		})
	}
	a.Infof("User %s is %s, and signs in with %s\n\n%s holds no secret, so you can commit it. To sign in:\n\n    %sskep login %[4]s\n",
		u.GetName(), describeAccess(u), signin.DescribeRule(u.GetSso()), path, a.DevExec())
	a.Infof("%s", describeAddresses(u.GetName(), file.Managers()))
	if !signin.ForPeople(file.Provider) {
		a.Infof("In GitHub Actions, the job needs the permission `id-token: write`. Elsewhere, set %s\nto a token with the audience %s",
			tokenVariable, audience)
	}
	return nil
}

// printRule reports the rule that a user has been given.
func printRule(a *cmdutil.App, u *skepv1.User) {
	printWarnings(a, signin.Warnings(u.GetSso()))
	a.Infof("The user signs in with %s\nA change revokes all earlier certificates. "+
		"For another provider, `skep user renew %s` writes a login file.",
		signin.DescribeRule(u.GetSso()), u.GetName())
}

// describeSignIn takes the place of the expiry for a user with single sign-on.
func describeSignIn(info *skepv1.UserInfo) string {
	u, state := info.GetUser(), fmt.Sprintf("%d signed in", len(info.GetSignedIn()))
	if len(u.GetCertificates()) == 0 {
		state = "no file yet: skep user renew " + u.GetName()
	}
	return fmt.Sprintf("sso %s (%s)", signin.DescribeRule(u.GetSso()), state)
}
