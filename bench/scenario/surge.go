package scenario

import (
	"sync"
	"time"

	"github.com/skerrydb/skerry/bench/result"
)

// aftermath counts the calls that failed although they started after a surge. A nil aftermath counts nothing.
type aftermath struct {
	from time.Time

	mu          sync.Mutex
	adds, pages uint64
	// lastPage is the start of the last page load that failed.
	lastPage time.Time
}

func (a *aftermath) addFailed(began time.Time) {
	if a == nil || began.Before(a.from) {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.adds++
}

func (a *aftermath) pageFailed(began time.Time) {
	if a == nil || began.Before(a.from) {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.pages++
	if began.After(a.lastPage) {
		a.lastPage = began
	}
}

// report fills in a surge's figures, once all calls have ended.
func (a *aftermath) report(surge *result.Surge) {
	surge.FailedAdds = a.adds
	surge.FailedPages = a.pages
	if a.pages > 0 {
		surge.PagesFailedSeconds = a.lastPage.Sub(a.from).Seconds()
	}
}
