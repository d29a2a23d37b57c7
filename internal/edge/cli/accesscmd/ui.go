package accesscmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"runtime"
	"strconv"
	"time"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/uigate"
)

func uiCommand(a *cmdutil.App) *cobra.Command {
	var port uint16
	var noOpen bool
	c := &cobra.Command{
		Use:   "ui [CONTEXT…]",
		Short: "Open the web UI",
		Long: `Open the web UI in your browser. It shows current problems, when they started and what changed just
before, and all services and nodes with their tasks. It updates live while the command runs. Actions
show a preview and run after you confirm.

The command listens on localhost only and connects to the swarm like every other command: over a socket,
TLS or SSH. The web UI therefore has your permissions. Specify the docker contexts of several managers
to fail over between them.

The printed link is single-use and expires after a minute. Press Enter for a new one.`,
		Example: `  skep ui
  skep ui prod-1 prod-2

  # On a server, seen from your own machine
  ssh -t -L 7000:127.0.0.1:7000 admin@server skep ui --no-open --port 7000`,
		RunE: func(c *cobra.Command, contexts []string) error {
			dialers, err := managerDialers(c.Context(), a, contexts)
			if err != nil {
				return err
			}
			return serveUI(c.Context(), a, dialers, port, noOpen)
		},
	}
	c.Flags().Uint16Var(&port, "port", 0, "local port to listen on; 0 picks a free one")
	c.Flags().BoolVar(&noOpen, "no-open", false, "print the link without opening a browser")
	c.AddCommand(uiLinkCommand(a), uiServeCommand(a))
	return c
}

// managerDialers returns how to connect to the managers. At least the first must be one.
func managerDialers(ctx context.Context, a *cmdutil.App, contexts []string) ([]uigate.Dial, error) {
	a.SeparateConnections = true
	if len(contexts) == 0 {
		d, err := a.Manager(ctx)
		if err != nil {
			return nil, err
		}
		return []uigate.Dial{d.Dialer()}, nil
	}
	var dialers []uigate.Dial
	var errs []error
	for _, name := range contexts {
		e, err := a.ReadContext(name)
		var d *client.Client
		if err == nil {
			d, err = a.Dial(e)
		}
		if err != nil {
			return nil, err
		}
		if _, err := d.Ping(ctx, client.PingOptions{}); err != nil {
			errs = append(errs, fmt.Errorf("context %s: %w", name, cmdutil.Unreachable(d, err)))
		}
		dialers = append(dialers, d.Dialer())
	}
	if len(errs) == len(dialers) {
		return nil, errors.Join(errs...)
	}
	for _, err := range errs {
		a.Infof("%v", err)
	}
	return dialers, nil
}

func serveUI(ctx context.Context, a *cmdutil.App, dialers []uigate.Dial, port uint16, noOpen bool) error {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(int(port))))
	if err != nil {
		return cmdutil.Hint(err, "choose another port with --port, or none for a free one")
	}
	gate := uigate.New(l.Addr().String(), dialers)
	server := &http.Server{Handler: gate, ReadHeaderTimeout: 10 * time.Second}
	stop := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer stop()
	link := gate.Link()
	a.Infof("The swarm is at %s\nPress Enter for another link, Ctrl+C to quit.", link)
	if !noOpen {
		openBrowser(ctx, a, link)
	}
	go func() {
		for lines := bufio.NewScanner(a.In); lines.Scan(); {
			a.Infof("%s", gate.Link())
		}
	}()
	if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// openBrowser opens a link if there is a display. The link is printed in any case.
func openBrowser(ctx context.Context, a *cmdutil.App, link string) {
	command := []string{"xdg-open", link}
	switch {
	case runtime.GOOS == "darwin":
		command = []string{"open", link}
	case runtime.GOOS == "windows":
		command = []string{"rundll32", "url.dll,FileProtocolHandler", link}
	case a.Getenv("DISPLAY") == "" && a.Getenv("WAYLAND_DISPLAY") == "":
		return
	}
	_ = exec.CommandContext(ctx, command[0], command[1:]...).Start() // the user notices if no browser opens
}
