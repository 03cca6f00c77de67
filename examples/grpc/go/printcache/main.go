// Prints the latest value of each key after a change. Arguments: ADDRESSES TOPIC.
package main

import (
	"fmt"
	"os"

	"example.com/fruit/cache"
)

func main() {
	c := cache.Start(os.Args[1], os.Args[2])
	c.Changed.L.Lock()
	for {
		if c.Ready {
			for key, value := range c.Values {
				fmt.Printf("%s=%s ", key, value)
			}
			fmt.Println()
		}
		c.Changed.Wait()
	}
}
