// Package clustersettings names, parses and formats the settings that the directory keeps for the whole cluster.
package clustersettings

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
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

// All returns the settings that skerry settings set can change.
func All() []Setting {
	var unset *clusterv1.Settings
	return []Setting{
		{
			"replication-factor", "voters of each data group, if there are enough nodes; must be odd", "3",
			func(s *clusterv1.Settings) string { return unlessZero(s.GetReplicationFactor()) },
			func(s *clusterv1.Settings, value string) (err error) {
				s.ReplicationFactor, err = oddNumber(value)
				return err
			},
			func(s *clusterv1.Settings) { s.ReplicationFactor = 0 },
		},
		{
			"directory-replicas", "voters of the directory, if there are enough nodes; must be odd", "5",
			func(s *clusterv1.Settings) string { return unlessZero(s.GetDirectoryReplicas()) },
			func(s *clusterv1.Settings, value string) (err error) {
				s.DirectoryReplicas, err = oddNumber(value)
				return err
			},
			func(s *clusterv1.Settings) { s.DirectoryReplicas = 0 },
		},
		{
			"repair-after", "time without heartbeats after which a node's replicas are recreated elsewhere; or never", "5m0s",
			func(s *clusterv1.Settings) string { return periodText(s.GetRepairAfter()) },
			setRepairAfter,
			func(s *clusterv1.Settings) { s.RepairAfter = 0 },
		},
		{
			"leader-balance", "on: leaders are spread over the nodes; off: they are moved only to drain a node", "on",
			func(s *clusterv1.Settings) string {
				if s.GetLeaderBalanceOff() {
					return "off"
				}
				return ""
			},
			func(s *clusterv1.Settings, value string) error {
				if value != "on" && value != "off" {
					return fmt.Errorf("want on or off")
				}
				s.LeaderBalanceOff = value == "off"
				return nil
			},
			func(s *clusterv1.Settings) { s.LeaderBalanceOff = false },
		},
		{
			"rebalance", "if groups are uneven: auto moves ranges, advise only adds a doctor finding, off does nothing", "advise",
			func(s *clusterv1.Settings) string { return ifSet(s.GetRebalance(), s.GetRebalance().Word()) },
			func(s *clusterv1.Settings, value string) error {
				mode, known := clusterv1.RebalanceMode_value["REBALANCE_MODE_"+strings.ToUpper(value)]
				s.Rebalance = clusterv1.RebalanceMode(mode)
				if !known {
					return fmt.Errorf("want auto, advise or off")
				}
				return nil
			},
			func(s *clusterv1.Settings) { s.Rebalance = 0 },
		},
		{
			"rebalance-after", "how long groups must be uneven before rebalance=auto or advise acts; load is averaged over a fifth of this time",
			unset.RebalanceAfterOrDefault().String(),
			func(s *clusterv1.Settings) string {
				return ifSet(s.GetRebalanceAfter(), s.RebalanceAfterOrDefault().String())
			},
			func(s *clusterv1.Settings, value string) error {
				after, err := time.ParseDuration(value)
				s.RebalanceAfter = int64(after)
				if err != nil || after != s.RebalanceAfterOrDefault() {
					return fmt.Errorf("want a duration from 1s to 24h")
				}
				return nil
			},
			func(s *clusterv1.Settings) { s.RebalanceAfter = 0 },
		},
		{
			"rebalance-rate", "maximum bytes per second that a rebalance copies", bytesize.Format(int64(unset.RebalanceRateOrDefault())),
			func(s *clusterv1.Settings) string {
				return ifSet(s.GetRebalanceRate(), bytesize.Format(int64(s.GetRebalanceRate())))
			},
			func(s *clusterv1.Settings, value string) error { return SetRate(&s.RebalanceRate)(value) },
			func(s *clusterv1.Settings) { s.RebalanceRate = 0 },
		},
		{
			"rebalance-moves", "ranges that a rebalance moves at a time", unlessZero(unset.RebalanceMovesOrDefault()),
			func(s *clusterv1.Settings) string { return unlessZero(s.GetRebalanceMoves()) },
			func(s *clusterv1.Settings, value string) error {
				return SetNumber(&s.RebalanceMoves, clusterv1.MaxMovesAtOnce)(value)
			},
			func(s *clusterv1.Settings) { s.RebalanceMoves = 0 },
		},
		{
			"group-adds", "narrow segments per second that one group can add and compact; auto: measured by the nodes' CPU", "auto",
			func(s *clusterv1.Settings) string { return unlessZero(s.GetGroupAdds()) },
			func(s *clusterv1.Settings, value string) error {
				return setNumberOrAuto(&s.GroupAdds, 1_000_000, value)
			},
			func(s *clusterv1.Settings) { s.GroupAdds = 0 },
		},
		{
			"stream-groups", "groups that own streams; auto: as few as the adds need. The flag -streams.groups sets it too", "auto",
			func(s *clusterv1.Settings) string { return unlessZero(s.GetStreamGroups()) },
			func(s *clusterv1.Settings, value string) error { return setNumberOrAuto(&s.StreamGroups, 4096, value) },
			func(s *clusterv1.Settings) { s.StreamGroups = 0 },
		},
		{
			"backup-to", "where the cluster puts backups: s3://BUCKET/PREFIX, a folder shared by all nodes, or off", "off",
			(*clusterv1.Settings).GetBackupTo,
			func(s *clusterv1.Settings, value string) error {
				s.BackupTo = ifSet(value != "off", value)
				if value == "off" {
					return nil
				}
				return config.CheckNodePlace(value)
			},
			func(s *clusterv1.Settings) { s.BackupTo = "" },
		},
		{
			"backup-every", "time between scheduled backups", unset.BackupEveryOrDefault().String(),
			func(s *clusterv1.Settings) string { return periodText(s.GetBackupEvery()) },
			func(s *clusterv1.Settings, value string) error { return setPeriod(&s.BackupEvery, value) },
			func(s *clusterv1.Settings) { s.BackupEvery = 0 },
		},
		{
			"backup-keep", "number of scheduled backups to keep", unlessZero(unset.BackupKeepOrDefault()),
			func(s *clusterv1.Settings) string { return unlessZero(s.GetBackupKeep()) },
			func(s *clusterv1.Settings, value string) error {
				return SetNumber(&s.BackupKeep, clusterv1.MaxBackupsKept)(value)
			},
			func(s *clusterv1.Settings) { s.BackupKeep = 0 },
		},
		{
			"compare-every", "time between comparisons of a group's replicas; or never", unset.CompareEveryOrDefault().String(),
			func(s *clusterv1.Settings) string { return periodText(s.GetCompareEvery()) },
			func(s *clusterv1.Settings, value string) error {
				s.CompareEvery = -1
				if value == "never" {
					return nil
				}
				return setPeriod(&s.CompareEvery, value)
			},
			func(s *clusterv1.Settings) { s.CompareEvery = 0 },
		},
		{
			"job-segments", "segments in one compaction job; larger jobs make fewer objects", unlessZero(unset.JobSegmentsOrDefault()),
			func(s *clusterv1.Settings) string { return unlessZero(s.GetJobSegments()) },
			setJobSegments,
			func(s *clusterv1.Settings) { s.JobSegments = 0 },
		},
		{
			"job-bytes",
			"size limit of the sources of one compaction job; auto means 4GiB, but for segments none, or 512MiB if job-segments is above 20", "auto",
			func(s *clusterv1.Settings) string {
				return ifSet(s.GetJobBytes(), bytesize.Format(int64(s.GetJobBytes())))
			},
			setJobBytes,
			func(s *clusterv1.Settings) { s.JobBytes = 0 },
		},
		{
			"merging", "on: small finished blocks are merged, which speeds up long queries; off after an upgrade or import", "on",
			func(s *clusterv1.Settings) string { return ifSet(!s.GetMerging(), "off") },
			func(s *clusterv1.Settings, value string) error { return setSwitch(&s.Merging, value) },
			func(s *clusterv1.Settings) { s.Merging = true },
		},
		{
			"merge-dataset-bytes", "size of one service's data in a merged block, if that is older than four hours; default means 32MiB, but an upgrade leaves 1MiB",
			bytesize.Format(clusterv1.DefaultMergeDatasetBytes),
			func(s *clusterv1.Settings) string {
				return ifSet(s.MergeDatasetBound() != clusterv1.DefaultMergeDatasetBytes, bytesize.Format(int64(s.MergeDatasetBound())))
			},
			setMergeDatasetBytes,
			func(s *clusterv1.Settings) { s.MergeDatasetBytes = clusterv1.DefaultMergeDatasetBytes },
		},
		{
			"partial-queries", "on: queries leave out a stream group that has lost its majority, instead of failing", "off",
			func(s *clusterv1.Settings) string { return ifSet(s.GetPartialQueries(), "on") },
			func(s *clusterv1.Settings, value string) error { return setSwitch(&s.PartialQueries, value) },
			func(s *clusterv1.Settings) { s.PartialQueries = false },
		},
	}
}

func setSwitch(on *bool, value string) error {
	if value != "on" && value != "off" {
		return fmt.Errorf("want on or off")
	}
	*on = value == "on"
	return nil
}

func setJobSegments(s *clusterv1.Settings, value string) error {
	n, err := strconv.ParseUint(value, 10, 32)
	if err != nil || n < clusterv1.MinJobSegments || n > clusterv1.MaxJobSegments {
		return fmt.Errorf("want a number from %d to %d", clusterv1.MinJobSegments, clusterv1.MaxJobSegments)
	}
	s.JobSegments = uint32(n)
	return nil
}

func setJobBytes(s *clusterv1.Settings, value string) error {
	if value == "auto" {
		s.JobBytes = 0
		return nil
	}
	n, err := bytesize.Parse(value)
	if err != nil || n < clusterv1.MinJobBytes {
		return fmt.Errorf("want a size of at least 1MiB, or auto")
	}
	s.JobBytes = uint64(n)
	return nil
}

func setMergeDatasetBytes(s *clusterv1.Settings, value string) error {
	n, err := bytesize.Parse(value)
	if err != nil || n < clusterv1.MinMergeDatasetBytes || n > clusterv1.MaxMergeDatasetBytes {
		return fmt.Errorf("want a size from 1MiB to 128MiB")
	}
	s.MergeDatasetBytes = uint64(n)
	return nil
}

func periodText(nanoseconds int64) string {
	if nanoseconds < 0 {
		return "never"
	}
	return ifSet(nanoseconds, time.Duration(nanoseconds).String())
}

func setPeriod(to *int64, value string) error {
	period, err := time.ParseDuration(value)
	*to = int64(period)
	if err != nil || period < clusterv1.MinPeriod || period > clusterv1.MaxPeriod {
		return fmt.Errorf("want a duration such as 30m or 24h, from 1s to a year")
	}
	return nil
}

// ifSet returns text, or "" if value is the zero value, which stands for the default.
func ifSet[T comparable](value T, text string) string {
	if value == *new(T) {
		return ""
	}
	return text
}

func unlessZero(n uint32) string { return ifSet(n, strconv.FormatUint(uint64(n), 10)) }

// SetNumber returns a parser for a setting or flag whose value is a number between 1 and the given maximum.
func SetNumber(to *uint32, most uint64) func(string) error {
	return func(text string) error {
		n, err := strconv.ParseUint(text, 10, 32)
		*to = uint32(n)
		if err != nil || n < 1 || n > most {
			return fmt.Errorf("want a number from 1 to %d", most)
		}
		return nil
	}
}

// SetRate returns a parser for the bytes per second of a rebalance.
func SetRate(to *uint64) func(string) error {
	return func(text string) error {
		n, err := bytesize.Parse(strings.TrimSuffix(text, "/s"))
		*to = uint64(n)
		if err != nil || n < clusterv1.MinRebalanceRate {
			return fmt.Errorf("want bytes such as 16MiB, at least %s", bytesize.Format(clusterv1.MinRebalanceRate))
		}
		return nil
	}
}

func oddNumber(text string) (uint32, error) {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil || n%2 == 0 || n > 9 {
		return 0, fmt.Errorf("want an odd number from 1 to 9")
	}
	return uint32(n), nil
}

func setRepairAfter(s *clusterv1.Settings, value string) error {
	if value == "never" {
		s.RepairAfter = -1
		return nil
	}
	after, err := time.ParseDuration(value)
	if err != nil || after < 10*time.Second {
		return fmt.Errorf("want a duration such as 10m, at least 10s, or never")
	}
	s.RepairAfter = int64(after)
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
		value := s.read(settings)
		row := View{s.Name, value, value == "", s.Meaning}
		if row.IsDefault {
			row.Value = s.standard
		}
		rows = append(rows, row)
	}
	return rows
}

// Change applies arguments of the form NAME=VALUE to settings. It returns a usage error for a bad argument.
func Change(settings *clusterv1.Settings, args []string) error {
	known := All()
	if len(args) == 0 {
		return flags.Usagef("give NAME=VALUE; see: skerry settings")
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

// setNumberOrAuto is like SetNumber, but also takes the word auto, which is stored as 0.
func setNumberOrAuto(field *uint32, most uint64, value string) error {
	if value == "auto" {
		*field = 0
		return nil
	}
	return SetNumber(field, most)(value)
}
