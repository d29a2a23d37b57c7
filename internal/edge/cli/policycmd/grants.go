package policycmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

const stackGrantsHelp = `With --stack, a grant lets the operators of that stack, and everyone who can push to its git
branch, use one thing that otherwise needs an admin:

  mount PATH[:ro]       bind-mount exactly this host path
  network NAME          use or create a network that is named outside the stack
  volume NAME           use or create a volume that is named outside the stack
  backups STACK         read all data of another stack, in a copy from skep deploy --data-from
  default-capabilities  add default capabilities with cap_add, although skep defaults drops them

System directories, the data root, paths below a writable grant and the volumes of other teams
cannot be granted. Admission rules still apply.`

func isGrantKind(word string) bool { return slices.Contains(grants.Kinds(), word) }

// changeStackGrants adds or revokes the grant that a command line names, and lists those of its stack.
func changeStackGrants(ctx context.Context, a *cmdutil.App, line *skepv1.ChangeConsentsRequest) error {
	g, err := stackGrantOf(line)
	if err != nil {
		return err
	}
	req := &skepv1.ChangeStackGrantsRequest{Grants: grants.List{g}, Revoke: len(line.GetDisallow()) > 0, DryRun: line.GetDryRun()}
	return cmdutil.Show(ctx, a, cmdutil.With((*skepclient.Client).ChangeStackGrants, req), func(answer *skepv1.ListConsentsResponse) error {
		if req.GetDryRun() {
			a.Infof(dryRunHeading)
		}
		own := slices.DeleteFunc(answer.GetGrants(), func(info *skepv1.StackGrantInfo) bool {
			return !stackname.Same(info.GetGrant().GetStack(), g.GetStack())
		})
		if len(own) == 0 {
			a.Infof("stack %s has no grants", g.GetStack())
			return nil
		}
		return printStackGrants(a, own)
	})
}

// stackGrantOf returns the grant in the arguments and flags of skep allow or skep disallow.
func stackGrantOf(line *skepv1.ChangeConsentsRequest) (*skepv1.StackGrant, error) {
	words := slices.Concat(line.GetAllow(), line.GetDisallow())
	if words[0] == grants.DefaultCapabilities {
		words = append(words, "")
	}
	switch {
	case len(words) != 2 || !isGrantKind(words[0]):
		return nil, errors.New("name one grant, and nothing else: " +
			"mount PATH[:ro], network NAME, volume NAME, backups STACK or default-capabilities")
	case line.GetStack() == "":
		return nil, fmt.Errorf("%s is granted to one stack: name it with --stack", strings.TrimSpace(strings.Join(words, " ")))
	case line.GetWarn():
		return nil, errors.New("--warn does not apply to grants: leave it out")
	}
	return grants.New(line.GetStack(), words[0], words[1]), nil
}

func printStackGrants(a *cmdutil.App, list []*skepv1.StackGrantInfo) error {
	var rows [][]string
	for _, info := range list {
		rows = append(rows, []string{info.GetGrant().GetStack(), grants.Describe(info.GetGrant()), strings.Join(info.GetServices(), ",")})
	}
	return a.Table([]string{"STACK", "GRANT", "USED BY"}, rows)
}
