// Prints records as a member of the group billing, until SIGTERM or Ctrl+C. Arguments: ADDRESSES TOPIC.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"example.com/fruit/nodes"
	pb "example.com/fruit/ottla/v1"
	"example.com/fruit/worker"
)

// RottenError has its own type, because the worker reports the type as the name of the failure.
type RottenError struct{}

func (RottenError) Error() string { return "the fruit is rotten" }

func main() {
	workMs, _ := strconv.Atoi(os.Getenv("WORK_MS")) // 0 if it is not set
	workTime := time.Duration(workMs) * time.Millisecond
	process := func(received *pb.ReceivedRecord) error {
		fmt.Println(received.Partition, received.Record.Offset, received.Record.GetValueText())
		time.Sleep(workTime) // your work goes here
		if received.Record.GetValueText() == "rotten" {
			return RottenError{}
		}
		return nil
	}

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	ctx, cluster := nodes.Connect(ctx, os.Args[1])
	billing := worker.Worker{Group: "billing", Topic: os.Args[2], Process: process}
	if err := billing.Run(ctx, cluster); err != nil {
		log.Fatal(err)
	}
}
