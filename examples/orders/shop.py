"""Prints 300 orders of 15 customers, one of them invalid, as input for `ottla produce orders -k :`."""

import json

CUSTOMERS, ORDERS = 15, 20
WRONG = ("customer-3", 7)

for number in range(ORDERS):
    for customer in (f"customer-{each}" for each in range(CUSTOMERS)):
        amount = 0 if (customer, number) == WRONG else 10 + number
        print(f"{customer}:{json.dumps({'customer': customer, 'number': number, 'amount': amount})}")
