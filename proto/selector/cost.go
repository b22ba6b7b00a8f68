package selector

import (
	"fmt"
	"regexp/syntax"
	"strings"

	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/strutil"
)

// A short regular expression can compile to hundreds of megabytes: nested repeats multiply, and a class such as \pL has a thousand
// ranges. So expressions are measured against these limits before they are compiled.
const (
	// maxInstructions limits the compiled size of all expressions in a selector. Only expressions with repeats, such as a{1000}, can
	// reach it.
	maxInstructions = 100_000
	// maxClasses limits the Unicode classes in all expressions of a selector.
	maxClasses = 256
)

// These are the measured allocations for compiling one instruction and one Unicode class.
const instructionBytes, classBytes = 300, 80 << 10

// CompiledBytes estimates the memory that Parse takes for the regular expressions of a selector.
func CompiledBytes(text string) int64 {
	if len(text) > MaxBytes || !strings.Contains(text, "~") {
		return 0
	}
	var size expressionsSize
	if size.measure(text) != nil {
		return 0 // Parse rejects this selector before compiling anything
	}
	return int64(size.instructions)*instructionBytes + int64(size.classes)*classBytes
}

// expressionsSize is the size of all regular expressions of a selector.
type expressionsSize struct {
	instructions uint64
	classes      int
}

// measure adds up the size of a selector's regular expressions, and returns an error above the limits. Syntax errors are left to the parser.
func (s *expressionsSize) measure(text string) error {
	lexer := parser.Lex(text)
	regexp := false
	for {
		var item parser.Item
		lexer.NextItem(&item)
		switch item.Typ {
		case parser.EOF, parser.ERROR:
			return nil
		case parser.STRING:
			if !regexp {
				continue
			}
			expression, err := strutil.Unquote(item.Val)
			if err != nil {
				return nil
			}
			s.classes += strings.Count(expression, `\p`) + strings.Count(expression, `\P`)
			if s.classes > maxClasses {
				return fmt.Errorf("the regular expressions have more than %d Unicode classes", maxClasses)
			}
			tree, err := syntax.Parse(expression, syntax.Perl|syntax.DotNL)
			if err != nil {
				return nil
			}
			s.instructions += programSize(tree)
			if s.instructions > maxInstructions {
				return fmt.Errorf("the regular expressions are too large: with repetitions expanded, they compile to %d instructions, "+
					"but at most %d are allowed",
					s.instructions, maxInstructions)
			}
		}
		regexp = item.Typ == parser.EQL_REGEX || item.Typ == parser.NEQ_REGEX
	}
}

// programSize estimates the number of instructions that an expression compiles to. The result cannot overflow, because the regexp
// parser limits nesting and repeat counts.
func programSize(tree *syntax.Regexp) uint64 {
	size := uint64(1)
	switch tree.Op {
	case syntax.OpLiteral:
		size += uint64(len(tree.Rune))
	case syntax.OpCharClass:
		// A character class stores its list of character ranges only once, however often it is repeated. So the length of that list
		// gets little weight here. Large classes are limited by maxClasses instead.
		size += uint64(len(tree.Rune)) / 32
	}
	for _, sub := range tree.Sub {
		size += programSize(sub)
	}
	if tree.Op == syntax.OpRepeat {
		size *= uint64(max(1, tree.Min, tree.Max))
	}
	return size
}
