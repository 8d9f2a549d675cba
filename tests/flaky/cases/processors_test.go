// A correct test that raises GOMAXPROCS, as the testers of Raft courses do.
package processors

import (
	"runtime"
	"sync/atomic"
	"testing"
	"time"
)

func TestTickers(t *testing.T) {
	if runtime.GOMAXPROCS(4); runtime.GOMAXPROCS(-1) != 4 {
		t.Fatal("the setting is lost")
	}
	var stopped int32
	for i := 1; i <= 8; i++ {
		go func(period time.Duration) {
			for atomic.LoadInt32(&stopped) == 0 {
				time.Sleep(period)
			}
		}(time.Duration(i) * 30 * time.Millisecond)
	}
	time.Sleep(time.Second)
	atomic.StoreInt32(&stopped, 1)
}
