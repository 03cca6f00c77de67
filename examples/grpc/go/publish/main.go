// Publishes each line of its input, with the first word as the key. Arguments: ADDRESSES TOPIC.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"math"
	"os"
	"strings"

	"example.com/fruit/nodes"
	pb "example.com/fruit/ottla/v1"
	"example.com/fruit/publisher"
)

type queuedLine struct {
	text   string
	result <-chan publisher.Result
}

// publishInput does not wait for results, so that lines can share a request.
func publishInput(batching *publisher.Publisher, queued chan<- queuedLine) {
	defer close(queued)
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, math.MaxInt)
	for lines.Scan() {
		line := lines.Text()
		record := &pb.Record{ValueText: &line}
		if key, _, _ := strings.Cut(line, " "); key != "" {
			record.KeyText = &key
		}
		queued <- queuedLine{line, batching.Publish(record)}
	}
	if err := lines.Err(); err != nil {
		log.Fatal(err)
	}
}

func main() {
	ctx, cluster := nodes.Connect(context.Background(), os.Args[1])
	queued, exitCode := make(chan queuedLine, 1000), 0
	go publishInput(publisher.Start(ctx, cluster, os.Args[2]), queued)
	for line := range queued {
		if result := <-line.result; result.Err != nil {
			log.Printf("not confirmed: %.40s: %v", line.text, result.Err)
			exitCode = 1
		} else {
			fmt.Println(result.Partition, result.Offset, line.text)
		}
	}
	os.Exit(exitCode)
}
