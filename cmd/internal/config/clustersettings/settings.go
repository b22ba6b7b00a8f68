// Package clustersettings names, parses and formats the settings that the directory keeps for the whole cluster.
package clustersettings

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/timearg"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/internal/bytesize"
	"github.com/skerrydb/skerry/internal/spelling"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// Setting describes one cluster-wide setting.
type Setting struct {
	Name, Meaning, standard string
	// read formats the current value. It returns "" if the default applies.
	read func(*clusterv1.Settings) string
	// set parses and stores a value other than "default".
	set func(*clusterv1.Settings, string) error
	// reset restores the default.
	reset func(*clusterv1.Settings)
}

// A parser checks a text, and stores its value.
type parser[T any] = func(to *T, text string) error

// inField describes a setting that is one field of the settings, in which the zero value stands for the default.
func inField[T comparable](
	name, meaning, standard string, field func(*clusterv1.Settings) *T, format func(T) string, parse parser[T],
) Setting {
	return Setting{
		name, meaning, standard,
		func(s *clusterv1.Settings) string { return ifSet(*field(s), format(*field(s))) },
		func(s *clusterv1.Settings, text string) error { return parse(field(s), text) },
		func(s *clusterv1.Settings) { *field(s) = *new(T) },
	}
}

// All returns the settings that skerry settings set can change.
func All() []Setting {
	var unset *clusterv1.Settings
	return []Setting{
		inField("replication-factor", "voters of each data group, if there are enough nodes; must be odd", "3",
			func(s *clusterv1.Settings) *uint32 { return &s.ReplicationFactor }, decimal, setOdd),
		inField("directory-replicas", "voters of the directory group, if there are enough nodes; must be odd", "5",
			func(s *clusterv1.Settings) *uint32 { return &s.DirectoryReplicas }, decimal, setOdd),
		inField("repair-after", "time without heartbeats after which a node's replicas are recreated elsewhere; or never",
			"5m0s",
			func(s *clusterv1.Settings) *int64 { return &s.RepairAfter }, periodText, orWord("never", -1, setRepairAfter)),
		onOff("leader-balance", "on: leaders are spread over the nodes; off: they are moved only to drain a node", true,
			func(s *clusterv1.Settings) bool { return !s.GetLeaderBalanceOff() },
			func(s *clusterv1.Settings, on bool) { s.LeaderBalanceOff = !on }),
		inField("rebalance", "if groups are uneven: auto moves ranges, advise only adds a doctor finding, off does nothing",
			"advise",
			func(s *clusterv1.Settings) *clusterv1.RebalanceMode { return &s.Rebalance },
			clusterv1.RebalanceMode.Word, setMode),
		inField("rebalance-after",
			"how long groups must be uneven before rebalance=auto or advise acts; load is averaged over a fifth of this time",
			unset.RebalanceAfterOrDefault().String(),
			func(s *clusterv1.Settings) *int64 { return &s.RebalanceAfter },
			periodText, setRebalanceAfter),
		inField("rebalance-rate", "maximum bytes per second that a rebalance copies",
			bytesize.Format(int64(unset.RebalanceRateOrDefault())),
			func(s *clusterv1.Settings) *uint64 { return &s.RebalanceRate }, sizeText, SetRate),
		inField("rebalance-moves", "ranges that a rebalance moves at a time", decimal(unset.RebalanceMovesOrDefault()),
			func(s *clusterv1.Settings) *uint32 { return &s.RebalanceMoves }, decimal, within(1, clusterv1.MaxMovesAtOnce)),
		inField("group-adds", "write and compaction capacity of a group, in narrow segments per second; auto: measured from CPU use",
			"auto",
			func(s *clusterv1.Settings) *uint32 { return &s.GroupAdds }, decimal, orWord("auto", 0, within(1, 1_000_000))),
		inField("stream-groups", "number of stream groups, also set by -streams.groups; auto: as few as the writes need",
			"auto",
			func(s *clusterv1.Settings) *uint32 { return &s.StreamGroups }, decimal, orWord("auto", 0, within(1, 4096))),
		inField("backup-to", "backup location: s3://BUCKET/PREFIX, a directory shared by all nodes, or off", "off",
			func(s *clusterv1.Settings) *string { return &s.BackupTo },
			func(place string) string { return place }, orWord("off", "", setPlace)),
		inField("backup-every", "time between scheduled backups", unset.BackupEveryOrDefault().String(),
			func(s *clusterv1.Settings) *int64 { return &s.BackupEvery }, periodText, setPeriod),
		inField("backup-keep", "number of scheduled backups to keep", decimal(unset.BackupKeepOrDefault()),
			func(s *clusterv1.Settings) *uint32 { return &s.BackupKeep }, decimal, within(1, clusterv1.MaxBackupsKept)),
		inField("compare-every", "time between comparisons of a group's replicas; or never",
			unset.CompareEveryOrDefault().String(),
			func(s *clusterv1.Settings) *int64 { return &s.CompareEvery }, periodText, orWord("never", -1, setPeriod)),
		inField("job-segments", "segments in one compaction job; unless it is set, fewer-objects raises it",
			decimal(unset.JobSegmentsOrDefault()),
			func(s *clusterv1.Settings) *uint32 { return &s.JobSegments },
			decimal, within(clusterv1.MinJobSegments, clusterv1.MaxJobSegments)),
		inField("job-bytes",
			"size limit of the sources of one compaction job; auto means 4GiB, but for segments none, or 512MiB if job-segments is above 20",
			"auto",
			func(s *clusterv1.Settings) *uint64 { return &s.JobBytes }, sizeText, orWord("auto", 0, setJobBytes)),
		onOff("merging", "on: small finished blocks are merged, which speeds up long queries; off after an upgrade or import", true,
			(*clusterv1.Settings).GetMerging, func(s *clusterv1.Settings, on bool) { s.Merging = on }),
		{
			"merge-dataset-bytes", "size limit per service when merging blocks older than four hours; an upgrade may leave it at 1MiB",
			bytesize.Format(clusterv1.DefaultMergeDatasetBytes),
			func(s *clusterv1.Settings) string {
				return ifSet(s.MergeDatasetBound() != clusterv1.DefaultMergeDatasetBytes, bytesize.Format(int64(s.MergeDatasetBound())))
			},
			setMergeDatasetBytes,
			func(s *clusterv1.Settings) { s.MergeDatasetBytes = clusterv1.DefaultMergeDatasetBytes },
		},
		onOff("partial-queries", "on: queries exclude a stream group without quorum instead of failing", false,
			(*clusterv1.Settings).GetPartialQueries, func(s *clusterv1.Settings, on bool) { s.PartialQueries = on }),
		onOff("fewer-objects", "on: fewer shards and larger jobs save bucket requests; off after an upgrade or import", true,
			(*clusterv1.Settings).GetFewerObjects, func(s *clusterv1.Settings, on bool) { s.FewerObjects = on }),
		inField("shard-services", "services of a tenant that fewer-objects puts on one shard; more slow down queries across services",
			decimal(unset.ShardServicesOrDefault()),
			func(s *clusterv1.Settings) *uint32 { return &s.ShardServices }, decimal, within(1, 100_000)),
	}
}

// onOff describes a boolean setting.
func onOff(name, meaning string, standard bool, get func(*clusterv1.Settings) bool, put func(*clusterv1.Settings, bool)) Setting {
	words := map[bool]string{true: "on", false: "off"}
	return Setting{
		name, meaning, words[standard],
		func(s *clusterv1.Settings) string { return ifSet(get(s) != standard, words[!standard]) },
		func(s *clusterv1.Settings, text string) error {
			on, err := flags.ParseBool(text)
			put(s, on)
			return err
		},
		func(s *clusterv1.Settings) { put(s, standard) },
	}
}

func setMode(to *clusterv1.RebalanceMode, value string) error {
	mode, known := clusterv1.RebalanceMode_value["REBALANCE_MODE_"+strings.ToUpper(value)]
	if !known {
		return fmt.Errorf("want auto, advise or off")
	}
	*to = clusterv1.RebalanceMode(mode)
	return nil
}

// bounded returns a parser that accepts what a shared parser accepts, within limits.
func bounded[T int64 | uint64, V ~int64](parse func(string) (V, error), least, most V, want string) parser[T] {
	return func(to *T, text string) error {
		value, err := parse(text)
		if err != nil || value < least || value > most {
			return errors.New(want)
		}
		*to = T(value)
		return nil
	}
}

func setMergeDatasetBytes(s *clusterv1.Settings, value string) error {
	n, err := bytesize.Parse(value)
	if err != nil || n < clusterv1.MinMergeDatasetBytes || n > clusterv1.MaxMergeDatasetBytes {
		return fmt.Errorf("want a size from 1MiB to 128MiB")
	}
	if uint64(n) != s.MergeDatasetBound() { // An older data format shows 1MiB, but cannot store it.
		s.MergeDatasetBytes = uint64(n)
	}
	return nil
}

var (
	setJobBytes = bounded[uint64](bytesize.Parse, clusterv1.MinJobBytes, math.MaxInt64, "want a size of at least 1MiB, or auto")
	setPeriod   = bounded[int64](timearg.ParseDuration, clusterv1.MinPeriod, clusterv1.MaxPeriod,
		"want a duration such as 30m or 24h, from 1s to a year")
	setRebalanceAfter = bounded[int64](timearg.ParseDuration, clusterv1.MinRebalanceAfter, clusterv1.MaxRebalanceAfter,
		"want a duration from 1s to 24h")
	setRepairAfter = bounded[int64](timearg.ParseDuration, 10*time.Second, math.MaxInt64,
		"want a duration such as 10m, at least 10s, or never")
)

func periodText(nanoseconds int64) string {
	if nanoseconds < 0 {
		return "never"
	}
	return time.Duration(nanoseconds).String()
}

// ifSet returns text, or "" if value is the zero value, which stands for the default.
func ifSet[T comparable](value T, text string) string {
	if value == *new(T) {
		return ""
	}
	return text
}

func decimal(n uint32) string { return strconv.FormatUint(uint64(n), 10) }

func sizeText(n uint64) string { return bytesize.Format(int64(n)) }

// SetNumber returns a parser for a setting or flag whose value is a number between 1 and the given maximum.
func SetNumber(to *uint32, most uint64) func(string) error {
	return func(text string) error { return within(1, most)(to, text) }
}

func within(least, most uint64) parser[uint32] {
	return func(to *uint32, text string) error {
		n, err := strconv.ParseUint(text, 10, 32)
		*to = uint32(n)
		if err != nil || n < least || n > most {
			return fmt.Errorf("want a number from %d to %d", least, most)
		}
		return nil
	}
}

// SetRate parses the bytes per second of a rebalance.
func SetRate(to *uint64, text string) error {
	want := "want bytes such as 16MiB, at least " + bytesize.Format(clusterv1.MinRebalanceRate)
	return bounded[uint64](bytesize.Parse, clusterv1.MinRebalanceRate, math.MaxInt64, want)(to, strings.TrimSuffix(text, "/s"))
}

func setOdd(to *uint32, text string) error {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil || n%2 == 0 || n > 9 {
		return fmt.Errorf("want an odd number from 1 to 9")
	}
	*to = uint32(n)
	return nil
}

// View is a setting of the cluster with the value that is in force.
type View struct {
	Name      string `json:"name"`
	Value     string `json:"value"`
	IsDefault bool   `json:"is_default"`
	Meaning   string `json:"meaning"`
}

// Views lists all settings of the cluster.
func Views(settings *clusterv1.Settings) (rows []View) {
	for _, s := range All() {
		value := s.read(cmp.Or(settings, &clusterv1.Settings{}))
		rows = append(rows, View{s.Name, cmp.Or(value, s.standard), value == "", s.Meaning})
	}
	return rows
}

// Change applies arguments of the form NAME=VALUE to settings. It returns a usage error for a bad argument.
func Change(settings *clusterv1.Settings, args []string) error {
	known := All()
	if len(args) == 0 {
		return flags.Usagef("give NAME=VALUE, or a -file with at least one setting; see: skerry settings")
	}
	for _, arg := range args {
		name, value, ok := strings.Cut(arg, "=")
		i := slices.IndexFunc(known, func(s Setting) bool { return s.Name == name })
		if i < 0 {
			return unknownSetting(known, name)
		}
		if !ok {
			return flags.Usagef("%s has no value: write %[1]s=VALUE, without spaces", name)
		}
		if value == "default" {
			known[i].reset(settings)
		} else if err := known[i].set(settings, value); err != nil {
			return flags.Usagef("%s: %w, or default", arg, err)
		}
	}
	return nil
}

// Check validates the arguments of Change without a cluster, for a data format.
func Check(args []string, format uint32) error {
	settings := &clusterv1.Settings{}
	if err := Change(settings, args); err != nil {
		return err
	}
	return flags.Usage(settings.Check(format))
}

// ReadFile checks a YAML file of settings, and returns them as arguments for Change. An empty name stands for no file.
func ReadFile(file string, env func(string) (string, bool)) (args []string, err error) {
	set := flags.New(file)
	for _, s := range All() {
		set.Func(s.Name, "", func(value string) error {
			args = append(args, s.Name+"="+value)
			if err := s.set(&clusterv1.Settings{}, value); err != nil && value != "default" {
				return fmt.Errorf("%w, or default", err)
			}
			return nil
		})
	}
	err = config.ReadFlags(file, env, set, func(key string) error { return unknownSetting(All(), key) })
	return args, err
}

// FormatFile returns a file that ReadFile reads. Defaults are written as "default", so that applying the file does not pin them.
// Other values are quoted, because some YAML tools turn on and off into booleans.
func FormatFile(views []View) (file string) {
	for _, v := range views {
		value := strconv.Quote(strings.ReplaceAll(v.Value, "${", "$${"))
		if v.IsDefault {
			value = "default # " + v.Value
		}
		file += v.Name + ": " + value + "\n"
	}
	return file
}

func unknownSetting(known []Setting, name string) error {
	if config.Flags(config.CommandServe).Lookup(strings.ReplaceAll(name, "_", "-")) != nil {
		return flags.Usagef("%q is a setting of each process, not of the cluster: set it as a flag or in the config file", name)
	}
	var names []string
	for _, s := range known {
		names = append(names, s.Name)
	}
	if near := spelling.Nearest(name, names); near != "" {
		return flags.Usagef("%q is not a setting: did you mean %s?", name, near)
	}
	return flags.Usagef("%q is not a setting: want one of %s", name, strings.Join(names, ", "))
}

// orWord extends a parser with a word that stands for one value.
func orWord[T any](word string, value T, parse parser[T]) parser[T] {
	return func(to *T, text string) error {
		if text == word {
			*to = value
			return nil
		}
		return parse(to, text)
	}
}

func setPlace(to *string, place string) error {
	*to = place
	return config.CheckNodePlace(place)
}
