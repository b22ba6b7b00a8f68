package backups

import (
	"context"
	"flag"
	"strconv"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/recoverycli"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

const recoverHelp = `Use this command only if nodes are permanently lost, and make sure that they do not run. If they
can be started again, start them instead: then no data is lost.

  skerry recover -from NODE   the directory group has no quorum. The surviving nodes set their
                              data aside, and become a new cluster. Requires the role node.
  skerry recover GROUP...     the directory group works, but these groups have no quorum. New
                              groups replace them. Requires the role operate.

Without -confirm the command only shows which data survives, how old it is, and what would
happen. With -confirm it saves the most up-to-date replica of each group as a backup in -to, and
then restores that backup. If it is interrupted, run it again. Afterwards run skerry rebuild,
unless you gave -take-over.

` + recoverycli.TakeOverHelp

func setUpRecover(set *flag.FlagSet) cli.Action {
	c, r := client.Flags(set), recovery.RecoverOptions{}
	takeOver, places := recoverycli.TakeOverFlags(set)
	from := set.String("from", "", "`HOST:PORT,...` any gRPC address of a surviving node, or of a router; the other nodes are found through it; "+
		"a HOST alone has port 9097")
	set.StringVar(&r.To, "to", "./recovered", "`LOCATION` where the surviving data is saved first, as with skerry backup")
	set.StringVar(&r.Confirm, "confirm", "", "`ID` confirm the recovery by giving the id of the cluster")
	set.StringVar(&r.Reason, "reason", "", "`TEXT` reason for the change, recorded in the audit log")
	set.BoolVar(&r.DryRun, "dry-run", false, "only show what would happen")
	set.BoolVar(&r.Force, "force", false, "skip replicas that cannot be read, and abandon an earlier restore of these groups that cannot be completed")
	return func(ctx context.Context, std cli.Streams, args []string) (err error) {
		if (*from == "") == (len(args) == 0) {
			return flags.Usagef("want either -from NODE to recover the whole cluster, or the numbers of the groups to recover")
		}
		if r.TakeOver, err = takeOver(); err != nil {
			return err
		}
		var groups []uint64
		for _, arg := range args {
			id, err := strconv.ParseUint(arg, 10, 64)
			if err != nil || id == clusterv1.DirectoryGroup {
				return flags.Usagef("%q is not the number of a data group; to recover the directory group, recover the whole cluster with -from", arg)
			}
			groups = append(groups, id)
		}
		return client.Narrate(std, c.Format, func(std cli.Streams) (any, error) {
			document := operation.PreviewOf(r.DryRun, true) // A dry run fails if there is nothing to recover.
			if *from != "" {
				return document, recoverycli.Client(c, places, std).RecoverCluster(ctx, strings.Split(*from, ","), r)
			}
			return document, recoverycli.Client(c, places, std).RecoverGroups(ctx, groups, r)
		})
	}
}
