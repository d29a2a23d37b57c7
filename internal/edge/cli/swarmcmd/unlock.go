package swarmcmd

import (
	"bufio"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/platform/unlock"
)

// sharesProvider is the provider of unlock that reads shares.
const sharesProvider = "shares"

func lockCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "lock",
		Short: "Lock managers when they restart, and choose who can unlock them",
		Long: `Turn autolock on or off, and show or replace the unlock key. No subcommand locks a running manager.

You can also choose how a restarted manager is unlocked: by users who together hold enough shares of the
unlock key, or by the other managers.`,
		Example: `  skep lock on
  skep lock share --shares 5 --threshold 3
  skep lock peers on`,
		Args: cobra.ArbitraryArgs, DisableFlagsInUseLine: true,
		RunE: func(c *cobra.Command, given []string) error {
			return cmdutil.Hint(cmdutil.RequireSubcommand(c, given),
				"`skep lock` locks nothing: to lock managers when they restart, run `skep lock on`")
		},
	}
	c.AddCommand(lockOn(a), lockOff(a), lockKey(a), lockShare(a), lockPeers(a))
	return c
}

func lockShare(a *cmdutil.App) *cobra.Command {
	var n, threshold int
	c := &cobra.Command{
		Use:   "share",
		Short: "Split the unlock key into shares",
		Long: `Split the unlock key with Shamir's secret sharing, and print the shares, one per line. Give each
share to a different person. Any --threshold of them together unlock a manager with skep unlock
--provider shares; fewer reveal nothing about the key.

Shares stop working when the key is rotated with skep lock key --rotate. If you split the
key again, the old shares still work.`,
		Example: `  # Any 3 of 5 administrators can unlock a manager
  skep lock share --shares 5 --threshold 3`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			_, key, err := unlockKey(c.Context(), a)
			if err != nil {
				return err
			}
			if key == "" {
				return errNoAutolock
			}
			kek, err := pki.ParseUnlockKey(key)
			if err != nil {
				return err
			}
			shares, err := pki.SplitKey(rand.Reader, kek, n, threshold)
			if err != nil {
				return err
			}
			if a.JSON {
				return a.PrintJSON(map[string]any{"threshold": threshold, "shares": shareTexts(shares)})
			}
			for _, s := range shareTexts(shares) {
				a.Infof("%s", s)
			}
			return nil
		},
	}
	c.Flags().IntVarP(&n, "shares", "n", 5, "number of shares to make")
	c.Flags().IntVarP(&threshold, "threshold", "m", 3, "number of shares that are needed to unlock")
	return c
}

func shareTexts(shares []pki.Share) []string {
	texts := make([]string, 0, len(shares))
	for _, s := range shares {
		texts = append(texts, s.String())
	}
	return texts
}

func unlockCommand(a *cmdutil.App) *cobra.Command {
	var provider string
	c := &cobra.Command{
		Use:   "unlock",
		Short: "Unlock a restarted manager",
		Long: `Unlock the connected manager, which is waiting for the swarm's unlock key after a restart. The
command reads the key from the terminal or standard input, as docker swarm unlock does, or gets it
from a provider:

    shares       the parts from skep lock share, one per line, until the threshold is reached
    exec:/PATH   a program, which prints the key
    unix:/PATH   a service that listens at a unix socket

The program reads one line of JSON from its standard input; the service reads it from the connection.
The line has the fields op ("unlock"), cluster_id, node_id and kek_version. The response is one line
containing the key. This command leaves the IDs and the version unset. A daemon started with
--unlock-provider sets them, and queries the provider automatically.`,
		Example: `  skep unlock
  skep unlock --provider shares
  skep unlock --provider exec:/usr/local/bin/fetch-key`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			d, err := a.Connect()
			if err != nil {
				return err
			}
			info, err := d.Info(c.Context(), client.InfoOptions{})
			if err != nil {
				return cmdutil.Unreachable(d, err)
			}
			switch info.Info.Swarm.LocalNodeState {
			case swarm.LocalNodeStateLocked:
			case swarm.LocalNodeStateInactive:
				return errors.New("this node is in no swarm, so there is nothing to unlock")
			default:
				return errors.New("this node is not locked")
			}
			key, err := keyFrom(a, c, provider)
			if err != nil {
				return err
			}
			if _, err := d.SwarmUnlock(c.Context(), client.SwarmUnlockOptions{Key: key}); err != nil {
				return err
			}
			a.Infof("unlocked")
			return nil
		},
	}
	c.Flags().StringVar(&provider, "provider", "",
		"where to get the key: shares, exec:/PATH or unix:/PATH (default: read it from the terminal or standard input)")
	return c
}

// keyFrom returns the unlock key of a provider.
func keyFrom(a *cmdutil.App, c *cobra.Command, provider string) (string, error) {
	switch provider {
	case "":
		return a.AskSecret("Please enter unlock key: ")
	case sharesProvider:
		kek, err := askShares(a)
		return pki.EncodeUnlockKey(kek), err
	}
	p, err := unlock.Parse(provider)
	if err != nil {
		return "", fmt.Errorf("%w, or %s", err, sharesProvider)
	}
	// Only the daemon knows the node's identity, and it does not report it while locked.
	kek, err := p.Key(c.Context(), unlock.Request{})
	return pki.EncodeUnlockKey(kek), err
}

// askShares reads shares until the threshold is reached. The user can re-enter a mistyped share.
func askShares(a *cmdutil.App) ([]byte, error) {
	in, interactive := bufio.NewScanner(cmdutil.DecodeText(a.In)), cmdutil.TerminalWidth(a.Out) > 0
	var shares []pki.Share
	for {
		if interactive {
			a.Infof("share %d:", len(shares)+1)
		}
		if !in.Scan() {
			if err := in.Err(); err != nil {
				return nil, fmt.Errorf("read shares: %w", err)
			}
			return pki.JoinShares(shares)
		}
		text := strings.TrimSpace(in.Text())
		if text == "" {
			continue
		}
		s, err := pki.ParseShare(text)
		if err != nil {
			if interactive {
				a.Infof("%s", err)
				continue
			}
			return nil, err
		}
		shares = append(shares, s)
		if kek, err := pki.JoinShares(shares); err == nil || len(shares) >= pki.MaxShares {
			return kek, err
		}
	}
}
