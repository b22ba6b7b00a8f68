// Package clustersettings parses and lists the settings that the directory keeps for the whole cluster. Package
// settingtable declares them.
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
	"github.com/skerrydb/skerry/internal/settingtable"
	"github.com/skerrydb/skerry/internal/spelling"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// set parses and stores a value. The word default restores the default.
func set(s settingtable.Setting, settings *clusterv1.Settings, text string) error {
	switch {
	case text == "default":
		s.Store(settings, s.Default)
	case text == s.Word && s.Word != "":
		s.Store(settings, s.WordValue)
	case s.Kind == settingtable.Place:
		settings.BackupTo = text
		return cmp.Or(settingtable.CheckNewPlace(text), config.CheckNodePlace(text))
	default:
		n, err := parse(s, text)
		if err != nil {
			return err
		}
		// An older data format shows the value that applies without the setting, but cannot store it.
		if s.Default == 0 || s.Format(n) != s.Value(settings) {
			s.Store(settings, n)
		}
	}
	return nil
}

// parse returns the number that a text stands for, if it is within the setting's bounds.
func parse(s settingtable.Setting, text string) (n int64, err error) {
	what := "a number"
	switch s.Kind {
	case settingtable.Switch:
		on, err := flags.ParseBool(text)
		if on {
			n = 1
		}
		return n, err
	case settingtable.Mode:
		mode, known := clusterv1.RebalanceMode_value["REBALANCE_MODE_"+strings.ToUpper(text)]
		if !known {
			return 0, errors.New("want auto, advise or off")
		}
		return int64(mode), nil
	case settingtable.Duration:
		var d time.Duration
		d, err = timearg.ParseDuration(text)
		n, what = int64(d), "a duration"
	case settingtable.Size:
		n, err = bytesize.Parse(text)
		what = "a size"
	case settingtable.Rate:
		n, err = bytesize.Parse(strings.TrimSuffix(text, "/s"))
		what = "bytes per second"
	case settingtable.OddNumber:
		n, err = strconv.ParseInt(text, 10, 64)
		what = "an odd number"
	default:
		n, err = strconv.ParseInt(text, 10, 64)
	}
	isEven := s.Kind == settingtable.OddNumber && n%2 == 0
	if err == nil && !isEven && n >= s.Min && n <= s.Max {
		return n, nil
	}
	want := fmt.Sprintf("want %s from %s to %s", what, s.Format(s.Min), s.Format(s.Max))
	if s.Max == math.MaxInt64 {
		want = fmt.Sprintf("want %s of at least %s", what, s.Format(s.Min))
	}
	if s.Word != "" {
		want += ", or " + s.Word
	}
	return 0, errors.New(want)
}

// Flag returns the parser for a flag that overrides the setting with a name.
func Flag[T uint32 | uint64](name string, to *T) func(string) error {
	s := settingtable.All[slices.IndexFunc(settingtable.All, func(s settingtable.Setting) bool { return s.Name == name })]
	s.Word = ""
	return func(text string) error {
		n, err := parse(s, text)
		*to = T(n)
		return err
	}
}

// View is a setting of the cluster.
type View struct {
	Name string `json:"name"`
	// Value is what Change accepts. InForce is set if something else applies now, or is "unused".
	Value     string `json:"value"`
	InForce   string `json:"in_force,omitempty"`
	IsDefault bool   `json:"is_default"`
	From      string `json:"from"`
	Meaning   string `json:"meaning"`
}

// Shown returns the value together with what applies now.
func (v View) Shown() string {
	if v.InForce == "" {
		return v.Value
	}
	return v.Value + " (now " + v.InForce + ")"
}

// Views lists all settings of the cluster.
func Views(m *clusterv1.RangeMap) (rows []View) {
	settings, inForce := m.GetCluster().GetSettings(), map[string]string{"stream-groups": strconv.Itoa(StreamGroups(m))}
	fewest := map[string]int{}
	for _, group := range m.GetGroups() {
		name, voters := "replication-factor", len(group.Voters())
		if group.GetGroupId() == clusterv1.DirectoryGroup {
			name = "directory-replicas"
		}
		fewest[name] = min(cmp.Or(fewest[name], voters), voters)
		inForce[name] = strconv.Itoa(fewest[name])
	}
	unused := map[string]bool{
		"backup-every": settings.GetBackupTo() == "", "backup-keep": settings.GetBackupTo() == "",
		"merge-dataset-bytes": !settings.GetMerging(), "shard-services": !settings.GetFewerObjects(),
		"compare-every": !m.GetCluster().Supports(clusterv1.FeatureComparisons),
		"rebalance":     !m.GetCluster().Supports(clusterv1.FeatureRebalancing),
	}
	for _, s := range settingtable.All {
		v := View{Name: s.Name, Value: s.Value(settings), IsDefault: s.Stored(settings) == s.Default, From: "set", Meaning: s.Meaning}
		if unused[s.Name] {
			v.InForce = "unused"
		} else if inForce[s.Name] != v.Value {
			v.InForce = inForce[s.Name]
		}
		switch {
		case v.IsDefault:
			v.From = "default"
		case s.Stored(settings) == 0 && (s.Min > 0 || !m.GetCluster().Supports(s.Feature)): // No operator can have stored this.
			v.From = "older release"
		}
		rows = append(rows, v)
	}
	return rows
}

// StreamGroups counts the groups that have streams now.
func StreamGroups(m *clusterv1.RangeMap) int {
	groups := map[uint64]bool{}
	for _, r := range m.GetRanges() {
		if r.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_STREAM {
			groups[r.GetGroupId()] = true
		}
	}
	return len(groups)
}

// Change applies arguments of the form NAME=VALUE to settings. It returns a usage error for a bad argument.
func Change(settings *clusterv1.Settings, args []string) error {
	known := settingtable.All
	if len(args) == 0 {
		return flags.Usagef("give NAME=VALUE, or a -file with at least one setting; see: skerry settings")
	}
	for _, arg := range args {
		name, value, ok := strings.Cut(arg, "=")
		i := slices.IndexFunc(known, func(s settingtable.Setting) bool { return s.Name == name })
		if i < 0 {
			return unknownSetting(name)
		}
		if !ok {
			return flags.Usagef("%s has no value: write %[1]s=VALUE, without spaces", name)
		}
		if err := set(known[i], settings, value); err != nil {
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
	keys := flags.New(file)
	for _, s := range settingtable.All {
		keys.Func(s.Name, "", func(value string) error {
			args = append(args, s.Name+"="+value)
			if err := set(s, &clusterv1.Settings{}, value); err != nil {
				return fmt.Errorf("%w, or default", err)
			}
			return nil
		})
	}
	err = config.ReadFlags(file, env, keys, unknownSetting)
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

func unknownSetting(name string) error {
	if config.Flags(config.CommandServe).Lookup(strings.ReplaceAll(name, "_", "-")) != nil {
		return flags.Usagef("%q is a setting of each process, not of the cluster: set it as a flag or in the config file", name)
	}
	var names []string
	for _, s := range settingtable.All {
		names = append(names, s.Name)
	}
	if near := spelling.Nearest(name, names); near != "" {
		return flags.Usagef("%q is not a setting: did you mean %s?", name, near)
	}
	return flags.Usagef("%q is not a setting: want one of %s", name, strings.Join(names, ", "))
}
