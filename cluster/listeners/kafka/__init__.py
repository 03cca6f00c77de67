"""The Kafka listener, which reads requests and sends the responses in request order.

Start with `connection.py`. `apis/table.py` names the handler of each request, and `guards` authorizes it.
"""
