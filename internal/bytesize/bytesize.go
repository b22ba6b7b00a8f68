// Package bytesize parses and formats sizes such as 64MiB.
package bytesize

import (
	"errors"
	"math/big"
	"regexp"
	"strconv"
	"strings"
)

// formatUnits is the number of units that Format uses.
const formatUnits = 7

// byteUnits starts with the units of Format, from large to small. B must follow the units that end with it, because
// Parse takes the first suffix that matches.
var byteUnits = []struct {
	suffix string
	size   int64
}{
	{"TiB", 1 << 40}, {"T", 1e12}, {"GiB", 1 << 30}, {"G", 1e9}, {"MiB", 1 << 20}, {"M", 1e6}, {"KiB", 1 << 10},
	{"Ti", 1 << 40}, {"Gi", 1 << 30}, {"Mi", 1 << 20}, {"Ki", 1 << 10},
	{"TB", 1e12}, {"GB", 1e9}, {"MB", 1e6}, {"KB", 1e3}, {"K", 1e3}, {"B", 1},
}

var decimal = regexp.MustCompile(`^\+?([0-9]+|[0-9]*\.[0-9]+)$`)

// Parse reads a number with an optional unit: 512, 64MiB, 64Mi, 1 gb, 1.5GiB, 500G. As in Kubernetes, G is decimal and Gi is
// binary. A fraction of a byte is dropped.
func Parse(text string) (int64, error) {
	size := int64(1)
	digits := strings.TrimSpace(text)
	if strings.HasSuffix(digits, "m") {
		return 0, errors.New("want M or MiB for megabytes: Kubernetes reads m as a thousandth")
	}
	for _, unit := range byteUnits {
		if at := len(digits) - len(unit.suffix); at >= 0 && strings.EqualFold(digits[at:], unit.suffix) {
			digits, size = strings.TrimSpace(digits[:at]), unit.size
			break
		}
	}
	// Reject a decimal point without a unit: it is more likely to be a thousands separator than a fraction of a byte.
	if !decimal.MatchString(digits) || size == 1 && strings.Contains(digits, ".") {
		return 0, errors.New("want bytes, such as 268435456, 256MiB, 1.5GiB or 1GB")
	}
	n, _ := new(big.Rat).SetString(digits)
	n.Mul(n, big.NewRat(size, 1))
	whole := new(big.Int).Quo(n.Num(), n.Denom())
	if !whole.IsInt64() {
		return 0, errors.New("too large: more than 2^63 bytes")
	}
	return whole.Int64(), nil
}

// Format formats a configured size exactly, in a form that Parse accepts. It uses the largest unit that leaves no
// remainder, so that 10G is not shown as 9765625KiB.
func Format(n int64) string {
	for _, unit := range byteUnits[:formatUnits] {
		if n != 0 && n%unit.size == 0 {
			return strconv.FormatInt(n/unit.size, 10) + unit.suffix
		}
	}
	return strconv.FormatInt(n, 10)
}
