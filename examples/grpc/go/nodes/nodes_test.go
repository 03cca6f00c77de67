package nodes

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "example.com/fruit/ottla/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

var errDown = status.Error(codes.Unavailable, "the node is down")

// numbered is a client that is never called.
type numbered struct {
	pb.MessagingServiceClient
	number int
}

func threeNodes() *Nodes {
	return &Nodes{clients: []pb.MessagingServiceClient{numbered{number: 0}, numbered{number: 1}, numbered{number: 2}}}
}

func numberOf(node Node) int { return node.MessagingServiceClient.(numbered).number }

func TestCallsThatFailTogetherChangeTheNodeOnceAndPauseTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := threeNodes()
		for round, pause := range []time.Duration{100 * time.Millisecond, 200 * time.Millisecond, 400 * time.Millisecond} {
			failed, began, want := cluster.Current(), time.Now(), (round+1)%3
			var calls sync.WaitGroup
			for range 30 {
				calls.Go(func() {
					cluster.FailOver(failed, errDown)
					if got := numberOf(cluster.Current()); got != want {
						t.Errorf("a call continues at node %d, want %d", got, want)
					}
				})
			}
			calls.Wait()
			if took := time.Since(began); took < pause || took > pause*3/2 {
				t.Errorf("the calls have paused for %v, want %v and its jitter", took, pause)
			}
		}
	})
}

func TestALateFailureDoesNotLeaveANodeThatWorksAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := threeNodes()
		slow := cluster.Current()
		for range 3 {
			cluster.FailOver(cluster.Current(), errDown)
		}
		cluster.FailOver(slow, errDown)
		if got := numberOf(cluster.Current()); got != 0 {
			t.Errorf("the node in use is %d, want 0", got)
		}
	})
}
