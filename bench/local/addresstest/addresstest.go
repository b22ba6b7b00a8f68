// Package addresstest gives tests addresses to listen on.
package addresstest

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"strconv"
	"sync"
	"testing"
)

var given sync.Map

// Ports are below those that systems give to outgoing connections, one of which would take a port
// that waits for its listener. They are above the fixed ones of clustertest.
const firstPort, ports = 24_000, 8_000

// Free is an address on ip that nobody uses. No address is given twice, so that what a test
// prepares can start in any order.
func Free(t testing.TB, ip string) string {
	t.Helper()
	var failure error
	for range 1000 {
		address := net.JoinHostPort(ip, strconv.Itoa(firstPort+rand.IntN(ports)))
		if _, twice := given.LoadOrStore(address, true); twice {
			continue
		}
		listener, err := net.Listen("tcp", address)
		if failure = err; err != nil {
			continue
		}
		if err := listener.Close(); err != nil {
			t.Fatal(err)
		}
		return address
	}
	t.Fatalf("no free port on %s: %v", ip, failure)
	return ""
}

// Several are as many free addresses on ip.
func Several(t testing.TB, ip string, count int) []string {
	t.Helper()
	var addresses []string
	for range count {
		addresses = append(addresses, Free(t, ip))
	}
	return addresses
}

// OwnIP is a loopback address of this process alone: nobody else takes a port of it.
func OwnIP() string {
	pid := os.Getpid()
	return fmt.Sprintf("127.%d.%d.%d", 1+pid>>16&127, pid>>8&255, 1+pid%254)
}
