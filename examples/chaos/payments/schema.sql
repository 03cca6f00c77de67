create table payments (idempotency_key text primary key, order_id bigint not null);
