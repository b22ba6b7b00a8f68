package cli

import (
	"context"
	"flag"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
)

// IsHelp reports whether an argument is a request for help.
func IsHelp(word string) bool {
	return slices.Contains([]string{"help", "-help", "--help", "-h"}, word)
}

// Help writes the overview, or the help of the command that args name.
func Help(w io.Writer, table []Command, args []string) error {
	if len(args) == 0 {
		return Overview(w, table)
	}
	if at := slices.IndexFunc(topics, func(t topic) bool { return t.name == args[0] }); at >= 0 {
		command, _ := Find(table, strings.Fields(topics[at].command))
		return flags.WriteHelp(w, command.FlagSet(), topics[at].flags.MatchString)
	}
	if err := mistyped(table, args); err != nil {
		return err
	}
	if command, _ := Find(table, args); command != nil {
		return command.execute(context.Background(), Streams{Out: w, FullHelp: true}, []string{"-help"})
	}
	if under := WithPrefix(table, args[0]); len(under) > 0 {
		return list(w, under)
	}
	return flags.Usagef("unknown command %q; see: skerry help", args[0])
}

// topic is a set of flags that many commands share. The help of a command only names it.
type topic struct {
	name string
	// A command has the topic if it has the flag key. The given command has all of its flags.
	key, command string
	flags        *regexp.Regexp
}

var topics = []topic{
	{"connection", "token-file", "rebuild", regexp.MustCompile(`^(addr|admin-addr|tls-.*|token-file|insecure-token|plaintext)$`)},
	{"storage", "storage.backend", "rebuild", regexp.MustCompile(`^(storage\.|objects\.|config\.file$)`)},
	{"workload", "seed", "bench load", regexp.MustCompile(`^(seed|days|end|tenants|large-tenant|releases|shards|tenant-shards)$`)},
}

func (c *Command) writeHelp(std Streams, set *flag.FlagSet) error {
	usage := strings.Join(strings.Fields("usage: skerry "+c.Name+" "+c.Args+" [flags]"), " ")
	text := usage + "\n\n" + strings.ToUpper(c.Summary[:1]) + c.Summary[1:] + ".\n"
	detail, more := c.Detail, ""
	if first, _, cut := strings.Cut(detail, "\n\n"); cut && !std.FullHelp {
		detail = first + "\n"
		more = "More about this command: skerry help " + c.Name + "\n"
	}
	if detail != "" {
		text += "\n" + detail
	}
	text += "\nExample:\n  " + strings.TrimSpace("skerry "+c.Name+" "+examples[c.Name]) + "\n\n"
	shared := slices.DeleteFunc(slices.Clone(topics), func(t topic) bool { return set.Lookup(t.key) == nil })
	for _, t := range shared {
		more += fmt.Sprintf("Flags for the %s: skerry help %s\n", t.name, t.name)
	}
	isOwn := func(name string) bool {
		return !slices.ContainsFunc(shared, func(t topic) bool { return t.flags.MatchString(name) })
	}
	var own strings.Builder
	_ = flags.WriteHelp(&own, set, isOwn) // A builder never fails.
	_, err := fmt.Fprintln(std.Out, strings.TrimSpace(text+own.String()+"\n"+more))
	return err
}
