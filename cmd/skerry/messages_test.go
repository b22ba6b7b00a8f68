package main

import (
	"errors"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/internal/settingtable"
)

var (
	// inSentence matches a command line within a sentence. The match ends at a punctuation mark or at a gap between columns.
	inSentence = regexp.MustCompile(`(?:^|[^./a-z-])skerry ([a-z](?:[^;:,.()\n ]|[:,.][^ \n]| [^ \n(])*)`)
	// inCode matches a command line in a code sample of the manual. The match ends where the shell would end the command.
	inCode = regexp.MustCompile(`(?m)(?:^|[ (]|\./)skerry ([a-z][^|#;&)\n]*)`)
	// markdownCode matches a fenced block or a code span of Markdown.
	markdownCode = regexp.MustCompile("(?s)```(\\w*)\n(.*?)```|`([^`]+)`")
	shellWord    = regexp.MustCompile(`(?:'[^']*'|"[^"]*"|\S)+`)
	// placeholder matches a value that the reader or the program fills in.
	placeholder = regexp.MustCompile(`^[A-Z]+\b|[%$…]`)
	// prose matches text after "skerry" that is not a command: sentences, HTML, and paths after the name of a Helm release.
	prose = regexp.MustCompile(`^(chooses|command|help|bench wrote)\b|^[a-z]+[</]`)
)

// commandChecker compares command lines with the table of commands.
type commandChecker struct {
	table []cli.Command
	found int
}

// check validates the words after "skerry". Arguments and values are checked only if the parameter exact is true, because in a
// sentence the command may be followed by ordinary words.
func (c *commandChecker) check(line string, exact bool) error {
	if prose.MatchString(line) {
		return nil
	}
	words := shellWord.FindAllString(line, -1)
	command, rest := cli.Find(c.table, words)
	if command == nil {
		if len(cli.WithPrefix(c.table, words[0])) > 0 && (len(words) == 1 || placeholder.MatchString(words[1]) || words[1] == "-help") {
			return nil
		}
		return errors.New("there is no such command")
	}
	c.found++
	var set *flag.FlagSet
	for i := 0; i < len(rest) && rest[i] != "--"; i++ {
		word := rest[i]
		if len(word) < 2 || word[0] != '-' {
			if err := checkArgument(command, word, exact); err != nil {
				return err
			}
			continue
		}
		if set == nil {
			fresh, _ := cli.Find(commands(), words) // A command remembers the values of repeatable flags.
			set = fresh.FlagSet()
		}
		name, value, given := strings.Cut(strings.TrimLeft(word, "-"), "=")
		known := set.Lookup(name)
		switch {
		case name == "help" || name == "storage" || name == "storage.…": // the last two stand for all storage flags
			continue
		case known == nil:
			return fmt.Errorf("there is no flag -%s", name)
		case !given && !flags.IsSwitch(known) && i+1 < len(rest):
			i++
			value, given = rest[i], true
		}
		if exact && given && !placeholder.MatchString(value) {
			if err := set.Set(name, strings.Trim(value, `'"`)); err != nil {
				return fmt.Errorf("-%s: %w", name, err)
			}
		}
	}
	return nil
}

func checkArgument(command *cli.Command, word string, exact bool) error {
	if exact && command.Args == "" && !strings.ContainsAny(word, "…$") && word != "..." {
		return fmt.Errorf("%s takes no argument such as %q", command.Name, word)
	}
	name, _, assigns := strings.Cut(word, "=")
	if command.Name != "settings set" || !assigns || placeholder.MatchString(name) {
		return nil
	}
	for _, setting := range settingtable.All {
		if setting.Name == name {
			return nil
		}
	}
	return fmt.Errorf("there is no setting %s", name)
}

// joined returns the text of a string literal or a concatenation. Operands that are not literals become %s.
func joined(node ast.Node) (text string, ok bool) {
	switch node := node.(type) {
	case *ast.BasicLit:
		text, err := strconv.Unquote(node.Value)
		return text, node.Kind == token.STRING && err == nil
	case *ast.BinaryExpr:
		left, leftOK := joined(node.X)
		right, rightOK := joined(node.Y)
		return left + right, node.Op == token.ADD && (leftOK || rightOK)
	}
	return "%s", false
}

// Every command and flag that messages, alerts, dashboards and the manual recommend must exist.
func TestMessagesNameCommandsThatExist(t *testing.T) {
	checker := &commandChecker{table: commands()}
	search := func(place, text string, pattern *regexp.Regexp) {
		for _, match := range pattern.FindAllStringSubmatch(text, -1) {
			line := strings.TrimRight(match[1], `'" `)
			if pattern == inCode {
				line, _, _ = strings.Cut(match[1], " > ") // a redirection belongs to the shell
			}
			if err := checker.check(line, pattern == inCode); err != nil {
				t.Errorf("%s: skerry %s: %v", place, line, err)
			}
		}
	}
	err := filepath.WalkDir(filepath.Join("..", ".."), func(path string, entry fs.DirEntry, err error) error {
		isCode := strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go") && !strings.HasSuffix(path, ".pb.go")
		isMonitoring := strings.HasSuffix(path, ".yaml") && strings.Contains(filepath.ToSlash(path), "monitoring/internal/generate")
		if err != nil || entry.IsDir() || !isCode && !isMonitoring && !strings.HasSuffix(path, ".md") {
			return err
		}
		content, err := os.ReadFile(path)
		switch {
		case err != nil || !strings.Contains(string(content), "skerry "):
			return err
		case isMonitoring:
			search(path, string(content), inSentence)
		case isCode:
			files := token.NewFileSet()
			file, err := parser.ParseFile(files, path, content, parser.SkipObjectResolution)
			if err != nil {
				return err
			}
			ast.Inspect(file, func(node ast.Node) bool {
				if text, ok := joined(node); ok {
					search(files.Position(node.Pos()).String(), strings.ReplaceAll(text, "%", " %"), inSentence)
				}
				return true
			})
		default:
			for _, code := range markdownCode.FindAllStringSubmatch(string(content), -1) {
				if slices.Contains([]string{"sh", "console"}, code[1]) {
					search(path, strings.ReplaceAll(code[2], "\\\n", " "), inCode)
				}
				search(path, strings.Join(strings.Fields(code[3]), " "), inCode)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if checker.found < 400 {
		t.Errorf("only %d command lines were found", checker.found)
	}
	for _, wrong := range []string{"backups", "backup lst", "dlq lst", "doctor -stric", "doctor -timeout soon", "settings set backup=off"} {
		if err := checker.check(wrong, true); err == nil {
			t.Errorf("skerry %s passes the check", wrong)
		}
	}
}
