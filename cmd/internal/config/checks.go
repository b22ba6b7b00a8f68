package config

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/internal/bytesize"
)

func filled(v string) error {
	if strings.TrimSpace(v) == "" {
		return errors.New("must not be empty")
	}
	return nil
}

func between[T cmp.Ordered](v T, low, high T) error {
	if v < low || v > high {
		return fmt.Errorf("want %s to %s", readable(low), readable(high))
	}
	return nil
}

// noneOrBetween checks that a duration is within the given bounds or is 0, which turns the feature off.
func noneOrBetween(v time.Duration, low, high time.Duration) error {
	if v != 0 && between(v, low, high) != nil {
		return fmt.Errorf("want 0s, or %s to %s", low, high)
	}
	return nil
}

// automaticOrBetween checks that a size is within the given bounds or is 0, which selects an automatic size.
func automaticOrBetween(v int64, low, high int64) error {
	if v != 0 && between(v, low, high) != nil {
		return fmt.Errorf("want 0, or %s to %s", bytesize.Format(low), bytesize.Format(high))
	}
	return nil
}

// readable formats a limit in the notation of its setting.
func readable(bound any) string {
	if n, ok := bound.(int64); ok {
		return bytesize.Format(n)
	}
	return fmt.Sprint(bound)
}

func wholeMilliseconds(v time.Duration, high time.Duration) error {
	if v%time.Millisecond != 0 {
		return errors.New("want whole milliseconds")
	}
	return between(v, time.Millisecond, high)
}

// listenAddress checks an address to listen on. The host may be empty (all interfaces), and the port may be 0 (any free port).
func listenAddress(v string) error {
	_, _, err := splitAddress(v)
	return err
}

// fixedPort checks a listen address whose port must not be 0, because other nodes need to know it in advance.
func fixedPort(v string) error {
	_, port, err := splitAddress(v)
	if err == nil && port == 0 {
		return errors.New("want a port from 1 to 65535")
	}
	return err
}

// optional skips the check if the value is empty.
func optional(v string, check func(string) error) error {
	if v == "" {
		return nil
	}
	return check(v)
}

// reachable rejects a wildcard listen address, such as 0.0.0.0, unless an advertised address is set. Other nodes cannot dial a wildcard.
func reachable(v, advertised string, instead string) error {
	host, _, err := splitAddress(v)
	if err != nil || advertised != "" {
		return err
	}
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		return fmt.Errorf("a wildcard address cannot be advertised: set %s to the address that other nodes should dial", instead)
	}
	return nil
}

func ipAddress(v string) error {
	if ip := net.ParseIP(v); ip == nil || ip.IsUnspecified() {
		return errors.New("want an IP address of this machine")
	}
	return nil
}

// addressesMax limits the number of addresses in -join.
const addressesMax = 1000

func eachDialled(v []string) error {
	if len(v) > addressesMax {
		return fmt.Errorf("want at most %d addresses", addressesMax)
	}
	for i, address := range v {
		if dialAddress(address) != nil {
			return fmt.Errorf("%q: want HOST:PORT of a node, the value of its -node.address", address)
		}
		if slices.Contains(v[:i], address) {
			return fmt.Errorf("%q is listed twice", address)
		}
	}
	return nil
}

func filledList(v []string) error {
	if len(v) == 0 {
		return errors.New("want the address of at least one node")
	}
	return nil
}

// zoneName requires a short, printable name, because zone names are stored in the range map.
func zoneName(v string) error {
	if len(v) > 64 || strings.ContainsFunc(v, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return errors.New("want up to 64 printable ASCII characters without spaces")
	}
	return nil
}

// dialAddress checks an advertised address, which needs both a host and a port.
func dialAddress(v string) error {
	host, port, err := splitAddress(v)
	if err != nil {
		return err
	}
	if host == "" || port == 0 {
		return errors.New("want a host and a port that other nodes can dial")
	}
	return nil
}

// hostBytesMax is the length of the longest name in DNS, with its final dot.
const hostBytesMax = 254

func splitAddress(address string) (host string, port uint64, err error) {
	host, portText, err := net.SplitHostPort(address)
	if err != nil {
		return "", 0, errors.New("want HOST:PORT")
	}
	if len(host) > hostBytesMax {
		return "", 0, fmt.Errorf("want a host of at most %d characters", hostBytesMax)
	}
	port, err = strconv.ParseUint(portText, 10, 16)
	if err != nil {
		return "", 0, errors.New("want a port from 0 to 65535")
	}
	return host, port, nil
}

// distinctAddresses rejects two settings that would listen on the same port of the same interface. Port 0 never conflicts.
func distinctAddresses(addresses map[string]string) []error {
	owners := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(addresses)) {
		owners[addresses[name]] = append(owners[addresses[name]], name)
	}
	var faults []error
	distinct := slices.Sorted(maps.Keys(owners))
	for i, address := range distinct {
		names := owners[address]
		if len(names) > 1 && overlap(address, address) {
			faults = append(faults, fmt.Errorf("%s are all %q: give each its own port", strings.Join(names, " and "), address))
		}
		for _, other := range distinct[i+1:] {
			if overlap(address, other) {
				faults = append(faults, fmt.Errorf("%s %q and %s %q share a port: give each its own", names[0], address, owners[other][0], other))
			}
		}
	}
	return faults
}

func overlap(a, b string) bool {
	hostA, portA, errA := splitAddress(a)
	hostB, portB, errB := splitAddress(b)
	if errA != nil || errB != nil || portA == 0 || portA != portB {
		return false
	}
	hostA, hostB = listenHost(hostA), listenHost(hostB)
	return hostA == hostB || hostA == "" || hostB == ""
}

// listenHost returns the canonical form of a host, which is "" for all interfaces.
func listenHost(host string) string {
	ip := net.ParseIP(host)
	switch {
	case strings.EqualFold(host, "localhost"):
		return "127.0.0.1"
	case ip == nil:
		return strings.ToLower(host)
	case ip.IsUnspecified():
		return ""
	}
	return ip.String()
}
