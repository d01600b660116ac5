-- Contacts of companies that do not exist, written as in ten countries. Names of companies and notes have what breaks careless CSV:
-- commas, semicolons, quotes, line breaks and leading blanks. Polish and Czech names have characters that windows-1252 does not have.
CREATE FUNCTION one_of(choices text[], seed text) RETURNS text LANGUAGE sql IMMUTABLE
    AS $$ SELECT choices[1 + abs(hashtextextended(seed, 0) % cardinality(choices))] $$;

-- `share`: of a hundred contacts. `#` in a postal code stands for digits.
WITH countries (country, share, language, prefix, legal_form, address, first_names, last_names, streets, cities) AS (VALUES
    ('DE', int4range(0, 34), 'de', '+49', 'GmbH', '%1$s %2$s',
     '{Jürgen,Anna,Björn,Käthe,Lukas,Sören,Ursula,Zoë,Mehmet}'::text[],
     '{Müller,Schäfer,Weiß,Köhler,Özdemir-Krüger,Groß,Bäumer,von der Höh,Fuchs}'::text[],
     '{Hauptstraße,Am Mühlbach,Königsallee,Große Gasse}'::text[], '{80# München,50# Köln,40# Düsseldorf,06# Halle (Saale)}'::text[]),
    ('AT', int4range(34, 46), 'de', '+43', 'GesmbH', '%1$s %2$s', '{Franz,Resi,Günther,Elfriede,Jörg}',
     '{Gruber,Höller,Pöschl,Wögerer,Bründl}', '{Mariahilfer Straße,Am Grün,Herrengasse}', '{1# Wien,8# Graz,3# St. Pölten}'),
    ('CH', int4range(46, 54), 'de', '+41', 'AG', '%1$s %2$s', '{Urs,Regula,Noé,Beat,Chloé}',
     '{Bürki,Zürcher,Favre,Nägeli,Rüegg}', '{Bahnhofstrasse,Rue du Rhône,Brühlgasse}', '{8# Zürich,1# Genève,3# Münsingen}'),
    ('FR', int4range(54, 66), 'fr', '+33', 'SARL', '%2$s %1$s', '{François,Hélène,Benoît,Maëlle,Théo}',
     '{Lefèvre,D''Aubigné,Garçon,Noël,Lemaître}', '{rue de l''Église,impasse des Chênes}', '{75# Paris,45# Orléans,25# Besançon}'),
    ('GB', int4range(66, 76), 'en', '+44', 'Ltd', '%2$s %1$s', '{Siân,Oliver,Aoife,Priya,Grace}',
     '{O''Connor,Smith-Jones,McAllister,Patel,Brontë}', '{King''s Road,Church Lane,The Green}', '{SW1A 1AA London,LS1 4JD Leeds}'),
    ('ES', int4range(76, 83), 'es', '+34', 'S.L.', '%1$s %2$s', '{Íñigo,María José,Ángel,Begoña}',
     '{Muñoz,García Pérez,Ibáñez,de la Peña}', '{Calle de Alcalá,Paseo de Gràcia}', '{15# A Coruña,29# Málaga,26# Logroño}'),
    ('IT', int4range(83, 90), 'it', '+39', 'S.r.l.', '%1$s %2$s', '{Niccolò,Giulia,Mosè,Letizia}',
     '{D''Angelo,Nicolò,Rossi,Dalla Chiesa}', '{Via Garibaldi,Piazza dell''Unità}', '{47# Forlì,90# Cefalù,20# Milano}'),
    ('DK', int4range(90, 94), 'da', '+45', 'ApS', '%1$s %2$s', '{Søren,Åse,Jørgen,Mette}',
     '{Sørensen,Kjær,Østergaard}', '{Nørregade,Strandvejen,Ågade}', '{2# København,8# Århus}'),
    ('PL', int4range(94, 98), 'pl', '+48', 'Sp. z o.o.', '%1$s %2$s', '{Łukasz,Małgorzata,Stanisław}',
     '{Wiśniewski,Dąbrowska,Kołodziej,Wałęsa}', '{ul. Świętokrzyska,ul. Długa}', '{90-# Łódź,31-# Kraków}'),
    ('CZ', int4range(98, 100), 'cs', '+420', 's.r.o.', '%1$s %2$s', '{Jiří,Božena,Řehoř}',
     '{Dvořák,Němcová,Šťastný,Růžička}', '{Příčná,Na Příkopě}', '{301 # Plzeň,602 # Brno}')),
people AS (
    SELECT number, :'tenant' || number AS seed, abs(hashtextextended(:'tenant' || number, 1) % 1000000)::integer AS chance
    FROM generate_series(1, :'contacts'::integer) AS number),
named AS (
    SELECT *, one_of(first_names, 'first' || seed) AS first_name, one_of(last_names, 'last' || seed) AS last_name,
           replace(one_of(cities, 'city' || seed), '#', (100 + chance % 900)::text) AS place
    FROM people JOIN countries ON chance % 100 <@ share)
INSERT INTO contacts
SELECT :'tenant'::uuid, number, first_name, last_name,
       CASE WHEN chance % 8 < 5 THEN format(one_of('{"%1$s & Fils %2$s","%1$s, %3$s & Co. %2$s","\"%3$s %1$s\" %2$s","%3$s %1$s %2$s"}',
                                                   'company' || seed),
                                            last_name, legal_form, one_of('{Logistik,Möbel,Travel,Bäckerei,Software,Optique}', 'trade' || seed)) END,
       format('contact.%s@%s.example', number, lower(country)),
       CASE WHEN chance % 7 > 0 THEN format('%s %s %s', prefix, 20 + chance % 79, 100000 + chance % 900000) END,
       format(address, one_of(streets, 'street' || seed), 1 + chance % 180),
       regexp_replace(place, '^(.*\d\S*) .*$', '\1'), regexp_replace(place, '^.*\d\S* ', ''), country, language,
       chance % 9 < 5, CASE WHEN chance % 5 < 2 THEN chance % 200000 / 100.0 END,
       CASE WHEN chance % 11 > 0 THEN date '2026-11-01' - chance % 1400 END,
       timestamptz '2026-10-01 00:00:00+00' + number * interval '47 seconds',
       CASE WHEN chance % 3 = 0 THEN one_of(ARRAY[
           'Prefers to be called after 5 pm.', 'Said: "no calls on Mondays, please".', E'Moved.\nNew address follows by post.',
           'VAT number missing; invoice on hold; see ticket 2281', 'Zahlt pünktlich – Skonto 2 %',
           E'Liefertermin bestätigt: "spätestens Freitag";\nbitte vorher anrufen, Tor 3', 'Budget jusqu''à 12 000 €, réponse attendue',
           '  keeps leading blanks, and a trailing comma,'], 'notes' || seed) END
FROM named;

INSERT INTO consents SELECT tenant_id, number, 'e-mail', last_contact FROM contacts
WHERE tenant_id = :'tenant'::uuid AND newsletter AND last_contact IS NOT NULL;
DROP FUNCTION one_of;
