-- What the kept demo delivers besides the contacts: payments for a bank, and the three tables of a set.
CREATE TABLE payments AS
SELECT 'INV-' || 10000 + n AS id,
       (ARRAY['Brandt Logistik', 'Caffe Moretti', 'Dubois et Fils', 'Eriksen Marine', 'Novak Print'])[1 + n % 5] AS name,
       (ARRAY['DE02120300000000202051', 'IT60X0542811101000000123456', 'FR1420041010050500013M02606', 'DK5000400440116243',
              'CZ6508000000192000145399'])[1 + n % 5] AS iban,
       ((1900 + n * 7919 % 240000) / 100.0)::numeric(10, 2) AS amount,
       'Invoice ' || 10000 + n AS purpose,
       n <= 2000 AS is_due
FROM generate_series(1, 3850) AS n;

CREATE VIEW customers AS SELECT tenant_id, number, last_name AS name, country FROM contacts WHERE number <= 40;
CREATE VIEW orders AS SELECT tenant_id, 7000 + number AS number, number AS customer, current_date AS ordered_on FROM customers;
CREATE VIEW order_lines AS
SELECT tenant_id, number AS order_number, line, 'A-' || 100 * line AS article, 1 + number % 7 AS quantity
FROM orders, generate_series(1, 3) AS line;

GRANT SELECT ON payments, customers, orders, order_lines TO crm_reader;
