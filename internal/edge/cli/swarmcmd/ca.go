package swarmcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// nodeCA is what `skep ca --json` prints.
type nodeCA struct {
	Certificate string    `json:"certificate"`
	Digest      string    `json:"sha256"`
	Ends        time.Time `json:"ends"`
	Rotating    bool      `json:"rotating"`
	// Waiting names the nodes whose certificates are not yet from the new CA.
	Waiting []string `json:"waiting"`

	nodes int
}

// caRotation holds the flags of `skep ca --rotate`.
type caRotation struct {
	certFile, keyFile string
	detach, yes       bool
	timeout           time.Duration
}

func caCommand(a *cmdutil.App) *cobra.Command {
	var rotate bool
	var r caRotation
	c := &cobra.Command{
		Use:   "ca",
		Short: "Show or replace the CA that signs node certificates",
		Long: `Show the CA that signs the certificates of nodes, and the progress of its rotation. With --json, the output
includes its certificate. Users have a separate CA: see skep user ca.

--rotate replaces the CA, and waits until every node has a new certificate. Services are not interrupted.
Both join tokens then change, and expiring tokens become invalid. The old CA stays valid while a node is
down: start that node, or remove it. During a rotation, --rotate without --ca-cert only waits for its end.`,
		Example: `  skep ca
  skep ca --rotate
  skep ca --rotate --ca-cert root.pem --ca-key root-key.pem`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			if (r.certFile == "") != (r.keyFile == "") || r.certFile != "" && !rotate {
				return errors.New("to rotate to your own CA, give all of --rotate, --ca-cert and --ca-key")
			}
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			ca, err := readNodeCA(c.Context(), d)
			if err == nil && rotate {
				ca, err = r.run(c.Context(), a, d, ca)
			}
			if err != nil {
				return err
			}
			if a.JSON {
				return a.PrintJSON(ca)
			}
			a.Infof("The node CA has the SHA-256 %s and is valid until %s.", ca.Digest, ca.Ends.Local().Format(time.DateOnly))
			if ca.Rotating {
				a.Infof("It is being replaced: %s.", ca.progress())
			}
			return nil
		},
	}
	c.Flags().BoolVar(&rotate, "rotate", false, "replace the CA")
	c.Flags().StringVar(&r.certFile, "ca-cert", "", "file with the new root certificate, in PEM (default: generate one)")
	c.Flags().StringVar(&r.keyFile, "ca-key", "", "file with the key of --ca-cert, in PEM")
	c.Flags().BoolVarP(&r.detach, "detach", "d", false, "do not wait for the end of the rotation")
	c.Flags().DurationVar(&r.timeout, "timeout", 5*time.Minute, "give up waiting after this time")
	c.Flags().BoolVarP(&r.yes, "yes", "y", false, "do not prompt for confirmation")
	return c
}

func readNodeCA(ctx context.Context, d *client.Client) (nodeCA, error) {
	s, err := d.SwarmInspect(ctx, client.SwarmInspectOptions{})
	if err != nil {
		return nodeCA{}, fmt.Errorf("read the node CA: %w", err)
	}
	wanted := s.Swarm.TLSInfo
	certs, err := pki.ParseCerts([]byte(wanted.TrustRoot))
	if err != nil || len(certs) == 0 {
		return nodeCA{}, errors.Join(errors.New("read the node CA: the response has no certificate"), err)
	}
	ca := nodeCA{
		Certificate: wanted.TrustRoot, Digest: pki.Digest(certs[0]), Ends: certs[0].NotAfter,
		Rotating: s.Swarm.RootRotationInProgress, Waiting: []string{},
	}
	if !ca.Rotating {
		return ca, nil
	}
	list, err := d.NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return ca, fmt.Errorf("list nodes: %w", err)
	}
	for _, n := range list.Items {
		has := n.Description.TLSInfo
		if !bytes.Equal(has.CertIssuerPublicKey, wanted.CertIssuerPublicKey) || !bytes.Equal(has.CertIssuerSubject, wanted.CertIssuerSubject) {
			ca.Waiting = append(ca.Waiting, n.Description.Hostname)
		}
	}
	slices.Sort(ca.Waiting)
	ca.nodes = len(list.Items)
	return ca, nil
}

func (ca nodeCA) progress() string {
	return fmt.Sprintf("%d of %d nodes have a new certificate%s", ca.nodes-len(ca.Waiting), ca.nodes,
		cmdutil.Prefixed("; waiting for ", phrase.Few(ca.Waiting)))
}

// run starts a rotation unless one is under way, and returns the CA after it.
func (r *caRotation) run(ctx context.Context, a *cmdutil.App, d *client.Client, ca nodeCA) (nodeCA, error) {
	if !ca.Rotating || r.certFile != "" {
		if err := r.start(ctx, a, d); err != nil {
			return ca, err
		}
	}
	const unfinished = "the rotation continues: `skep ca` shows its progress"
	for live, end := a.Live(), time.Now().Add(r.timeout); ; {
		ca, err := readNodeCA(ctx, d)
		switch isLate := time.Now().After(end); {
		case err != nil && (isLate || !deploy.Transient(err)):
			return ca, cmdutil.Unfinished(err, unfinished)
		case err != nil:
		case !ca.Rotating:
			live.Show([]string{"The rotation is complete. `skep token` shows the join command with the current token."})
			return ca, nil
		case r.detach:
			return ca, nil
		case isLate:
			return ca, fmt.Errorf("the rotation is not complete after %s: %s\nit continues: start those nodes, or remove them with `skep nodes rm`",
				r.timeout, ca.progress())
		default:
			live.Show([]string{ca.progress()})
		}
		if err := backoff.Sleep(ctx, moveInterval); err != nil {
			return ca, cmdutil.Unfinished(err, unfinished)
		}
	}
}

func (r *caRotation) start(ctx context.Context, a *cmdutil.App, d *client.Client) error {
	var cert, key []byte
	if r.certFile != "" {
		var certErr, keyErr error
		cert, certErr = os.ReadFile(r.certFile)
		key, keyErr = os.ReadFile(r.keyFile)
		if err := errors.Join(certErr, keyErr); err != nil {
			return fmt.Errorf("read the new CA: %w", err)
		}
		if len(cert) == 0 || len(key) == 0 {
			return fmt.Errorf("%s or %s is empty: name a certificate and its key, in PEM", r.certFile, r.keyFile)
		}
	}
	a.Infof("All nodes will get new certificates, and all join tokens will stop working.")
	if err := a.Confirm(r.yes); err != nil {
		return err
	}
	if err := updateSwarm(ctx, d, func(o *client.SwarmUpdateOptions) {
		config := &o.Spec.CAConfig
		config.SigningCACert, config.SigningCAKey = string(cert), string(key)
		if cert == nil {
			config.ForceRotate++
		}
	}); err != nil {
		return fmt.Errorf("rotate the node CA: %w", err)
	}
	return nil
}
