package usage

import (
	"errors"
	"flag"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
)

// Currency is that of all prices and costs.
const Currency = "USD"

// Price is the value of a flag, in Currency.
type Price float64

// maxPrice keeps every cost finite.
const maxPrice = 1e9

// Set implements flag.Value.
func (p *Price) Set(text string) error {
	value, err := strconv.ParseFloat(text, 64)
	if err != nil || math.Signbit(value) || !(value <= maxPrice) {
		return errors.New("want a number of US dollars from 0 to 1e9, without a sign for the currency, such as 0.023")
	}
	*p = Price(value)
	return nil
}

func (p *Price) String() string { return fmt.Sprint(float64(*p)) }

// RequestPrices are the prices of a million requests to the bucket.
type RequestPrices struct{ Put, Get Price }

// S3Prices are the default prices.
var S3Prices = RequestPrices{Put: 5, Get: 0.4}

// PriceFlags defines the flags for the prices.
func PriceFlags(set *flag.FlagSet) *RequestPrices {
	p := new(S3Prices)
	set.Var(&p.Put, "put-price", "`NUMBER` price of a million PUT requests to the bucket, in US dollars")
	set.Var(&p.Get, "get-price", "`NUMBER` price of a million GET requests to the bucket, in US dollars")
	return p
}

// Requests are the bucket requests of ingestion and compaction, which write each object once and read it about once.
type Requests struct {
	PutsPerSecond float64 `json:"puts_per_second"`
	PutsPerMonth  uint64  `json:"puts_per_month"`
	CostPerMonth  float64 `json:"cost_per_month"`
	Currency      string  `json:"currency"`
}

// Of returns the requests for a number of objects per second.
func (p RequestPrices) Of(objects float64) *Requests {
	const monthSeconds = 30 * 24 * 3600
	puts := objects * monthSeconds
	return &Requests{objects, uint64(puts), puts / 1e6 * float64(p.Put+p.Get), Currency}
}

func (r *Requests) String() string {
	return fmt.Sprintf("%s PUTs a month (%.1f a second) and about as many GETs, costing %.2f %s",
		output.Thousands(r.PutsPerMonth), r.PutsPerSecond, r.CostPerMonth, r.Currency)
}

// behindAfter is how long segments may be due before the count of objects is too low. Leaders count finished jobs.
const behindAfter = time.Minute

// ObjectsPerSecond adds up the objects that the groups' leaders have counted. It fails if a count would mislead.
func ObjectsPerSecond(groups []*adminv1.GroupCompaction) (objects float64, err error) {
	if len(groups) == 0 {
		return 0, errors.New("no group responds")
	}
	for _, group := range groups {
		status := group.GetStatus()
		if status == nil {
			return 0, fmt.Errorf("group %d does not respond", group.GetGroupId())
		}
		state := "behind"
		if status.GetPaused() {
			state = "paused"
		}
		for _, level := range status.GetLevels() {
			due := level.GetLevel() == 0 && level.GetDueSince() != 0
			if due && time.Duration(status.GetNow()-level.GetDueSince()) > behindAfter {
				return 0, fmt.Errorf("they are counted by compaction, which is %s in group %d", state, group.GetGroupId())
			}
		}
		if status.ObjectsPerSecond == nil {
			return 0, fmt.Errorf("the leader of group %d has counted for less than two minutes", group.GetGroupId())
		}
		objects += status.GetObjectsPerSecond()
	}
	return objects, nil
}
